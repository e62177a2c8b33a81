# A database with a password and a disk. The simulated nodes have no storage driver, so the volume is static.
apiVersion: v1
kind: PersistentVolume
metadata: {name: TENANT-disk}
spec:
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteOnce]
  persistentVolumeReclaimPolicy: Delete
  claimRef: {namespace: TENANT, name: data-db-0}
  csi: {driver: disks.example.com, volumeHandle: TENANT}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data-db-0, namespace: TENANT}
spec: {storageClassName: "", volumeName: TENANT-disk, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Secret
metadata: {name: db, namespace: TENANT}
stringData: {password: of-TENANT}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, namespace: TENANT}
spec:
  serviceName: db
  selector: {matchLabels: {tier: db}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {storageClassName: "", accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
  template:
    metadata: {labels: {tier: db}}
    spec:
      containers:
        - name: postgres
          image: postgres:17
          envFrom: [{secretRef: {name: db}}]
          volumeMounts: [{name: data, mountPath: /data}]
