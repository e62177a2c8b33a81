# A Prometheus that accepts remote writes. Its PVCs go with its Pods.
apiVersion: v1
kind: Service
metadata: {name: db, namespace: acme}
spec:
  selector: {statefulset.kubernetes.io/pod-name: prometheus-db-0}
  ports: [{port: 9090}]
---
apiVersion: monitoring.coreos.com/v1
kind: Prometheus
metadata: {name: db, namespace: acme, labels: {app: db}}
spec:
  replicas: 1
  image: prometheus:sandbox
  imagePullPolicy: Never
  version: v2.42.0
  enableRemoteWriteReceiver: true
  serviceMonitorSelector: {}
  resources: {requests: {cpu: 50m}}
  securityContext: {fsGroup: 999}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete, whenScaled: Delete}
  storage:
    volumeClaimTemplate:
      metadata: {name: data}
      spec: {resources: {requests: {storage: 1Gi}}}
