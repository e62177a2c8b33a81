# The operator's settings, as in docs/reference/flags.md. After a change, restart the operator.
# Its two Secrets belong beside this file, encrypted.
apiVersion: v1
kind: ConfigMap
metadata: {name: reprieve, namespace: reprieve-system}
data:
  REPRIEVE_STORE_URL: s3://my-bucket/reprieve
