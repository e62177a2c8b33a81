# A shop behind a route. TENANT stands for its Site.
apiVersion: v1
kind: ConfigMap
metadata: {name: shop}
data: {DB_HOST: db.production}
---
apiVersion: v1
kind: Secret
metadata: {name: payments}
stringData: {key: of-TENANT, region: north}
---
apiVersion: v1
kind: Secret
metadata: {name: tls}
stringData: {key: first}
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: budget}
spec: {hard: {pods: "10"}}
---
apiVersion: v1
kind: Service
metadata: {name: shop}
spec: {selector: {app: shop}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: shop}
spec:
  rules:
    - host: www.HOST.example
      http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: shop, port: {number: 80}}}}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: shop}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop}}
    spec:
      volumes: [{name: tls, secret: {secretName: tls}}]
      containers:
        - name: web
          image: web:1
          ports: [{containerPort: 8080}]
          envFrom: [{configMapRef: {name: shop}}]
          env: [{name: KEY, valueFrom: {secretKeyRef: {name: payments, key: key}}}]
