# The recommended policy: that of `kubectl reprieve init`, with an Alertmanager. A deletion needs two
# approvals, is held for three days, and is cancelled by an unexpected alert.
#
# Applying it as `default` requires the RBAC verb `weaken` (ClusterRole reprieve-policy-admin). The
# built-in policy names no Alertmanager and so allows no purge, which makes this one weaker.
apiVersion: reprieve.dev/v1alpha1
kind: DeletionPolicy
metadata:
  name: default
spec:
  environment: Production
  retention:
    minimumSeconds: 86400
    defaultSeconds: 259200
  blastRadius:
    maxEntities: 10
    hardMaxEntities: 100
    rolling:
      windowSeconds: 86400
      maxEntities: 50
      maxPercent: 5
  quorum:
    approvals: 2
    overrideApprovals: 3
  # Some backups are kept for a year. The other protections are on without a field.
  keepBackups: {days: 7, weeks: 4, months: 12}
  alerts:
    alertmanager:
      url: http://alertmanager-operated.monitoring.svc:9093
      # To use a token, extra headers or a private CA:
      # secretRef:
      #   name: alertmanager
    matchers:
      - severity="critical"
      - team=~"platform|storage"
    watchdog: Watchdog
    # kube-prometheus inhibits informational alerts that only explain others. Ignore those.
    ignoreInhibitedInfo: true
