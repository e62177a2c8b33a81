# The manifests of another environment. The tenant's Service selects this Deployment too.
apiVersion: v1
kind: ConfigMap
metadata: {name: SHOP}
data: {DB_HOST: db.staging, LIMIT: "0", DEBUG: "true"}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: SHOP-preview}
spec:
  selector: {matchLabels: {app: SHOP, track: preview}}
  template:
    metadata: {labels: {app: SHOP, track: preview}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: web
          image: postgres:sandbox
          command: [sh, -c, "echo staging > /tmp/index.html; exec httpd -f -p 8080 -h /tmp"]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: SHOP}
spec: {podSelector: {}, policyTypes: [Ingress]}
