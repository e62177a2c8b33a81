apiVersion: v1
kind: Namespace
metadata:
  name: acme
  labels:
    pod-security.kubernetes.io/enforce: baseline
  annotations:
    # Lets the Site of this name take the namespace.
    reprieve.dev/adopt: acme
---
apiVersion: reprieve.dev/v1alpha1
kind: Site
metadata:
  name: acme
spec:
  id: site-4711
  tenant: {name: Acme Corp}
