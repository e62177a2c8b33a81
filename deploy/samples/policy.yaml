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
  # The volume of a deleted PVC is kept for seven days.
  recycleBin:
    keepSeconds: 604800
    # The previous versions of changed objects are kept too, including Secrets.
    changes: true
  # Backups copy the files of PVCs, if the chart value data.enabled is set.
  copyVolumes: true
  # Changed objects are backed up within an hour, and some backups are kept for a year.
  backupOnChange: {intervalSeconds: 3600}
  keepBackups: {days: 7, weeks: 4, months: 12}
  # A CRD cannot be deleted while a Site has objects of it.
  protectCrds: true
  # Alert when deletions damage five Sites within ten minutes.
  breaker:
    mode: Alert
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
