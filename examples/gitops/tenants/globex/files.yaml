apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: files, namespace: globex}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 1Gi}}
---
# It omits `replicas`, so that no sync starts it during a hold.
apiVersion: apps/v1
kind: Deployment
metadata: {name: files, namespace: globex}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: files}}
  template:
    metadata: {labels: {app: files}}
    spec:
      terminationGracePeriodSeconds: 1
      securityContext: {runAsUser: 999, fsGroup: 999}
      containers:
        - name: web
          image: busybox:1.37
          command: [httpd, -f, -p, "8080", -h, /files]
          volumeMounts: [{name: files, mountPath: /files}]
      volumes: [{name: files, persistentVolumeClaim: {claimName: files}}]
---
apiVersion: v1
kind: Service
metadata: {name: files, namespace: globex}
spec:
  selector: {app: files}
  ports: [{port: 80, targetPort: 8080}]
