# `program` selects one of the sections below, and its script in start/.
program: redis
image: databases:sandbox

redis:
  replicas: {node: 3}
  podManagementPolicy: OrderedReady
  # Clients ask a sentinel for the primary.
  port: 26379
  probe: {tcpSocket: {port: 26379}, periodSeconds: 1, timeoutSeconds: 10}

etcd:
  replicas: {node: 3}
  # The probe needs a quorum, so the members must start together.
  podManagementPolicy: Parallel
  port: 2379
  probe: {httpGet: {path: /health, port: 2379}, periodSeconds: 2, timeoutSeconds: 10}

mariadb:
  replicas: {primary: 1, replica: 1}
  podManagementPolicy: OrderedReady
  port: 3306
  probe: {exec: {command: [/bin/bash, /config/start.sh, probe]}, periodSeconds: 3, timeoutSeconds: 20}
