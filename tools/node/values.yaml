# The Helm values for the real node. The sandbox creates the two Secrets.
store: {url: "s3://backups/reprieve"}
image: {tag: sandbox, pullPolicy: Never}
replicaCount: 1
data: {gateway: {replicaCount: 1}, mover: {resources: {requests: {cpu: 10m}}}}
