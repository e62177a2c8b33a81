# The objects of the CSI driver in tools/csi. The policies are `Delete`, as in most clusters.
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: csi.sandbox.reprieve.dev}
spec: {attachRequired: false, fsGroupPolicy: File}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: standard
  annotations: {storageclass.kubernetes.io/is-default-class: "true"}
provisioner: csi.sandbox.reprieve.dev
reclaimPolicy: Delete
volumeBindingMode: WaitForFirstConsumer
---
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata:
  name: standard
  annotations: {snapshot.storage.kubernetes.io/is-default-class: "true"}
driver: csi.sandbox.reprieve.dev
deletionPolicy: Delete
