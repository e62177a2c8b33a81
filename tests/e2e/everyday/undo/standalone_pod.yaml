# A PVC whose Pod belongs to no workload, so that Reprieve cannot stop it.
apiVersion: v1
kind: PersistentVolume
metadata: {name: notes}
spec:
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteOnce]
  claimRef: {namespace: acme, name: notes}
  csi: {driver: disks.example.com, volumeHandle: notes}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: notes, namespace: acme}
spec: {storageClassName: "", accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: debug, namespace: acme}
spec:
  terminationGracePeriodSeconds: 1
  containers: [{name: shell, image: shell}]
  volumes: [{name: notes, persistentVolumeClaim: {claimName: notes}}]
