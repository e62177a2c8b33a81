# A tenant's release. SHOP stands for its name.
apiVersion: v1
kind: ConfigMap
metadata: {name: SHOP}
data: {DB_HOST: db.production, LIMIT: "10", PLAN: basic}
---
apiVersion: v1
kind: Service
metadata: {name: SHOP}
spec: {selector: {app: SHOP}, ports: [{port: 80}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: SHOP}
spec:
  selector: {matchLabels: {app: SHOP, track: stable}}
  template:
    metadata: {labels: {app: SHOP, track: stable}}
    spec:
      containers: [{name: web, image: "web:1", envFrom: [{configMapRef: {name: SHOP}}]}]
