apiVersion: v1
kind: Namespace
metadata:
  name: globex
  labels:
    pod-security.kubernetes.io/enforce: baseline
  annotations:
    # Lets the Site of this name take the namespace.
    reprieve.dev/adopt: globex
---
apiVersion: reprieve.dev/v1alpha1
kind: Site
metadata:
  name: globex
spec:
  id: site-4712
  tenant: {name: Globex Corp}
