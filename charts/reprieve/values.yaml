# Every value with its default. Reprieve is installed once in a cluster, into the namespace
# reprieve-system: the guard knows the operator by its account there.

store:
  # Where backups go, outside of this cluster: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX,
  # az://CONTAINER/PREFIX, or file:///PATH of a volume (see extraVolumes). Must be given.
  url: ""
  # Secret whose entries become environment variables of the operator: AWS_ACCESS_KEY_ID and the like.
  # It need not be there, for example with workload identity.
  secretName: reprieve-store
  # For rehearsals: restore from the store and write nothing to it. Read-only credentials are enough.
  readOnly: false

keys:
  # Secret whose entries are files in /etc/reprieve/keys, for REPRIEVE_SIGNING_KEY_FILE,
  # REPRIEVE_AGE_IDENTITY_FILES and REPRIEVE_TRUSTED_KEY_FILES below. It need not be there.
  # The guard refuses to delete it.
  secretName: reprieve-keys

# Flags of `reprieve run`, by the names of their environment variables (docs/operating.md), as in
# REPRIEVE_AGE_RECIPIENTS: age1…
settings: {}

image:
  repository: reprieve
  # Default: the version of the chart.
  tag: ""
  # sha256:…, instead of the tag.
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# One works, the others stand by.
replicaCount: 2

crds:
  enabled: true
  # Leave them in the cluster when the release is uninstalled: every Site would go with them.
  keep: true

guard:
  # The admission policies without which `kubectl delete site` deletes a site.
  enabled: true

rbac:
  create: true

serviceAccount:
  # For workload identity, as in eks.amazonaws.com/role-arn. Its name is always reprieve.
  annotations: {}

drill:
  # Restores a sample of sites into scratch namespaces and compares: the proof that backups work. It
  # comes with the first upgrade: Helm makes no object of a kind that the same release brings.
  enabled: true
  schedule: 0 4 1 * *
  timeZone: Etc/UTC
  sites: 10

pages:
  # Where a page for each tenant is written (docs/notifications.md): a folder or bucket that you serve, as in
  # s3://BUCKET/pages. Empty: there are none.
  url: ""
  # The address at which they are served, for messages: https://status.example.com
  address: ""
  # Serves them from here, by the Service reprieve-pages, where nothing else does. Put an Ingress before it.
  serve: false
  # Credentials of the bucket, as entries of `env`: they need to read it alone.
  env: []
  resources:
    requests:
      cpu: 10m
      memory: 32Mi
    limits:
      memory: 128Mi

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  seccompProfile:
    type: RuntimeDefault
securityContext:
  allowPrivilegeEscalation: false
  capabilities:
    drop: [ALL]
  readOnlyRootFilesystem: true
resources:
  requests:
    cpu: 100m
    memory: 128Mi
  limits:
    memory: 512Mi
podLabels: {}
podAnnotations: {}
nodeSelector: {}
tolerations: []
affinity: {}
# Default: spread over nodes, where there are several.
topologySpreadConstraints: []
priorityClassName: ""

podDisruptionBudget:
  enabled: true
networkPolicy:
  # Lets nothing in but scrapes of the metrics.
  enabled: true

# For kube-prometheus-stack, whose Prometheus takes what has the label of its release:
# labels: {release: kube-prometheus-stack}
serviceMonitor:
  enabled: false
  labels: {}
  interval: 30s
prometheusRule:
  enabled: false
  labels: {}
grafanaDashboard:
  # A ConfigMap that Grafana's sidecar loads.
  enabled: false
  labels:
    grafana_dashboard: "1"
  annotations: {}

extraArgs: []
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
# Whole objects, applied with the release.
extraObjects: []
