apiVersion: reprieve.dev/v1alpha1
kind: RestoreDrill
metadata:
  annotations:
    helm.sh/resource-policy: keep
  name: monthly
spec:
  schedule: 0 4 1 * *
  timeZone: Etc/UTC
  suspend: false
  sample:
    sites: 10
    strategy: Oldest
  timeoutSeconds: 3600
