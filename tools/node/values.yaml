# The Helm values for the real node. The sandbox creates the two Secrets and adds the age recipient.
store: {url: "s3://backups/reprieve"}
settings:
  REPRIEVE_AGE_IDENTITY_FILES: /etc/reprieve/keys/identity.txt
  REPRIEVE_SIGNING_KEY_FILE: /etc/reprieve/keys/signing.pem
image: {tag: sandbox, pullPolicy: Never}
replicaCount: 1
# The node cannot enforce memory limits.
resources: {limits: null}
data: {gateway: {replicaCount: 1, resources: {limits: null}}, mover: {resources: {limits: null, requests: {cpu: 10m}}}}
