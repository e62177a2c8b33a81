# The Helm values for the real node. The sandbox creates the two Secrets.
store: {url: "s3://backups/reprieve"}
image: {tag: sandbox, pullPolicy: Never}
replicaCount: 1
# The node cannot enforce memory limits.
resources: {limits: null}
data: {gateway: {replicaCount: 1, resources: {limits: null}}, mover: {resources: {limits: null, requests: {cpu: 10m}}}}
