# A tenant whose web server shows the files on its PVC. Nothing writes them again, so an empty volume cannot
# pass for the real one.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: files, namespace: dune}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Mi}}}
---
apiVersion: v1
kind: Service
metadata: {name: shop, namespace: dune}
spec: {selector: {app: shop}, ports: [{port: 8080}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: shop, namespace: dune}
spec:
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop}}
    spec:
      securityContext: {runAsUser: 999, fsGroup: 999}
      terminationGracePeriodSeconds: 1
      volumes: [{name: files, persistentVolumeClaim: {claimName: files}}]
      containers:
        - name: web
          image: busybox:sandbox
          command: [httpd, -f, -p, "8080", -h, /files]
          volumeMounts: [{name: files, mountPath: /files}]
