# Default values. Install one release per cluster, in the namespace reprieve-system, because the
# guard identifies the operator by its ServiceAccount there.
# `cargo generate` builds the table in README.md from the comment above each value.

store:
  # The backup store, outside this cluster: `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX`,
  # `az://CONTAINER/PREFIX`, or `file:///PATH` on a volume from `extraVolumes`. Required unless
  # `store.pvc.enabled` is set.
  url: ""
  # A Secret whose entries become environment variables of the operator, such as
  # `AWS_ACCESS_KEY_ID`. It does not have to exist if you use workload identity.
  secretName: reprieve-store
  # The region of an S3 bucket. Set it with workload identity on EKS, which would otherwise replace the
  # region in the Secret with the cluster's.
  region: ""
  # Restore from the store without writing to it, for example in a rehearsal. Read-only credentials
  # are sufficient.
  readOnly: false
  # The store of another cluster, from which you move tenants here. Reprieve only reads it.
  sourceUrl: ""
  pvc:
    # Keep the backups on the PVC `reprieve-store`, with one operator Pod. They are lost with the
    # cluster, so use this only for a trial.
    enabled: false
    # The size of that PVC.
    size: 10Gi
    # Its StorageClass. If empty, the default class is used.
    storageClass: ""

policy:
  # Fields for the DeletionPolicy `default`, which the operator creates if it is missing at startup. An
  # earlier policy in the backup store comes first. The fields can only add to the built-in policy, so set
  # `alerts` and anything weaker with kubectl. Helm never changes an existing policy.
  spec: {}

keys:
  # The Secret with `identity.txt` and `signing.pem`, which encrypt and sign the backups.
  # `kubectl reprieve init` creates it, and the guard refuses to delete it. Its entries are mounted in
  # `/etc/reprieve/keys`.
  secretName: reprieve-keys
  # Run without those keys. Anyone who can read the store can then read every tenant's Secrets and files.
  unencrypted: false

# A ConfigMap with additional CA certificates in PEM format. The operator, the gateway and the page
# server trust them for the store, mail, webhooks and Alertmanager.
caConfigMap: ""

# Operator flags, by the names of their environment variables in `docs/reference/flags.md`.
# Example: `REPRIEVE_LOG: debug`
settings: {}

image:
  # The image repository. A released chart names the released image. With a checkout, push your own.
  repository: reprieve
  # The image tag. If empty, the chart's `appVersion` is used.
  tag: ""
  # An image digest (`sha256:…`), which replaces the tag.
  digest: ""
  # The image pull policy.
  pullPolicy: IfNotPresent
# Secrets for a private registry. The operator copies them to the namespace of the movers.
imagePullSecrets: []

# The number of operator Pods. One is the leader, and the others are standbys.
replicaCount: 2

crds:
  # Install and upgrade the CRDs.
  enabled: true
  # Keep the CRDs when the release is uninstalled. Deleting them would delete every Site. They are
  # always kept if the guard is enabled; see `docs/uninstall.md`.
  keep: true

guard:
  # Install the admission policies. Without them, `kubectl delete site` is accepted, and no
  # DeletionRequest can purge.
  enabled: true
  # `Enforce` or `Warn`. With `Warn`, you can delete a Site's namespace and undo that, one
  # administrator can release a Site, and no DeletionRequest can purge. See `docs/deletion.md#the-mode-warn`.
  mode: Enforce

rbac:
  # Create the operator's permissions and the ClusterRoles for users.
  create: true

serviceAccount:
  # Annotations for workload identity, such as `eks.amazonaws.com/role-arn`. The ServiceAccount is
  # always named `reprieve`.
  annotations: {}

data:
  # Install the gateway and the namespace `reprieve-data`, so that backups can copy volume data to
  # the store. `auto` means true if `store.url` is a bucket.
  enabled: auto
  # The number of volumes that are copied at the same time. `auto` means two for each ready node, but
  # at least 16, and at most 50 for each gateway.
  movers: auto
  # Keep the snapshot of each PVC's last copy, so that a cloud takes the next one incrementally.
  keepLastSnapshot: true
  mover:
    # Resource requests and limits of each mover. A directory with millions of files needs more
    # memory.
    resources:
      requests:
        cpu: 250m
        memory: 256Mi
      limits:
        memory: 2Gi
    # Tolerations for the movers, in addition to those of the tenant's Pod.
    tolerations: []
    # A node selector for the movers. Such nodes must exist wherever the tenants have volumes.
    nodeSelector: {}
    # Additional labels for the movers' Pods.
    podLabels: {}
    # Annotations for the movers' Pods, for example to turn off a mesh's sidecar.
    podAnnotations: {}
    # The PriorityClass of the movers.
    priorityClassName: ""
  gateway:
    # The number of gateway Pods. All volume data passes through them. With `auto`, a
    # HorizontalPodAutoscaler sets it, if the cluster has the metrics API. To go back from that to a
    # number, pass `--force-conflicts` to Helm 4.
    replicaCount: auto
    # The smallest number with `auto`. Give each zone one, so that traffic can stay in its zone.
    minReplicas: 2
    # The largest number with `auto`.
    maxReplicas: 24
    # A Secret with the gateway's credentials for the store. It needs to list, read and write below
    # `data/`, and never deletes. If empty, `store.secretName` is used.
    secretName: ""
    # Annotations for workload identity, on the ServiceAccount `reprieve-gateway`.
    serviceAccountAnnotations: {}
    # Resource requests and limits of the gateway.
    resources:
      requests:
        cpu: 250m
        memory: 128Mi
      limits:
        memory: 512Mi

drill:
  # Create a RestoreDrill, which restores a sample of Sites into scratch namespaces. It is named
  # `monthly`. A drill of that name that you have created is left alone.
  enabled: true
  # The drill's cron schedule.
  schedule: 0 4 1 * *
  # The time zone of the schedule.
  timeZone: Etc/UTC
  # The number of Sites to restore in each run.
  sites: 10
  # Also restore the volume data of these Sites, and run their drill checks. `auto` follows `data.enabled`.
  data: auto

pages:
  # The directory or bucket for tenant status pages, such as `s3://BUCKET/pages`. If empty, no pages
  # are written.
  url: ""
  # The public base URL of the pages, for links in notifications. Example:
  # `https://status.example.com`
  address: ""
  # Serve the pages through the Service `reprieve-pages`. Add an Ingress for it.
  serve: false
  # Environment variables for the page server, such as read-only credentials for the bucket.
  env: []
  # Annotations for workload identity. If set, the page server gets the ServiceAccount
  # `reprieve-pages`.
  serviceAccountAnnotations: {}
  # Additional labels for the page server's Pods.
  podLabels: {}
  # Resource requests and limits of the page server.
  resources:
    requests:
      cpu: 10m
      memory: 32Mi
    limits:
      memory: 128Mi

# The security context of the Pods. On OpenShift, the IDs 65532 are left out.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  seccompProfile:
    type: RuntimeDefault
# The security context of the containers.
securityContext:
  allowPrivilegeEscalation: false
  capabilities:
    drop: [ALL]
  readOnlyRootFilesystem: true
# Resource requests and limits of the operator.
resources:
  requests:
    cpu: 100m
    memory: 128Mi
  limits:
    memory: 512Mi
# Additional labels for the Pods of the operator and the gateway.
podLabels: {}
# Additional annotations for the operator's Pods.
podAnnotations: {}
# The node selector of the operator and the gateway, in addition to `kubernetes.io/os: linux`.
nodeSelector: {}
# The tolerations of the operator's Pods.
tolerations: []
# The affinity rules of the operator's Pods.
affinity: {}
# Topology spread constraints. If empty, the Pods are spread across nodes where possible.
topologySpreadConstraints: []
# The PriorityClass of the operator's Pods.
priorityClassName: ""

podDisruptionBudget:
  # Create a PodDisruptionBudget that allows one unavailable Pod.
  enabled: true
networkPolicy:
  # Create a NetworkPolicy that allows ingress only to the metrics port.
  enabled: true

serviceMonitor:
  # Create a ServiceMonitor for the Prometheus Operator. `auto` means true if the cluster has that kind.
  enabled: auto
  # Labels that your Prometheus selects. If empty, they are the `matchLabels` of the cluster's Prometheus
  # objects, which Argo CD and `helm template` cannot look up.
  labels: {}
  # The scrape interval.
  interval: 30s
prometheusRule:
  # Create a PrometheusRule with Reprieve's alerts. `auto` means true if the cluster has that kind.
  enabled: auto
  # The same as `serviceMonitor.labels`.
  labels: {}
  # The URL at which you publish `docs/runbooks`. Each alert's `runbook_url` is this URL followed by
  # the runbook's file name. If empty, `runbook_url` is the path in the repository.
  runbookBaseUrl: ""
grafanaDashboard:
  # Create a ConfigMap with a dashboard for Grafana's sidecar.
  enabled: false
  # The labels that the sidecar selects.
  labels:
    grafana_dashboard: "1"
  # Annotations for the ConfigMap, such as the dashboard folder.
  annotations: {}

# Additional arguments for `reprieve run`.
extraArgs: []
# Additional environment variables for the operator and the gateway.
extraEnv: []
# Additional volumes for the operator's Pods.
extraVolumes: []
# Additional volume mounts for the operator.
extraVolumeMounts: []
# Additional objects to install with the release.
extraObjects: []
