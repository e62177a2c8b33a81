# Deletion rules for the Sites that name this policy in spec.policyRef. Name it `default` to apply
# it to all other Sites. See docs/deletion.md.
apiVersion: reprieve.dev/v1alpha1
kind: DeletionPolicy
metadata:
  name: customers
spec:
  environment: Production
  retention:
    # You can cancel a deletion for 7 days.
    defaultSeconds: 604800
  quorum:
    approvals: 2
  blastRadius:
    # A larger request needs an override and a third approval.
    maxEntities: 5
  backup:
    # A Site is overdue when its newest verified backup is more than 26 hours old.
    maxAgeSeconds: 93600
  # The volume of a deleted PVC is kept for 7 days. Each policy needs its own recycleBin.
  recycleBin:
    keepSeconds: 604800
  # The next two settings apply to all Sites, and are read only from the policy `default`.
  # A CRD cannot be deleted while a Site has objects of it.
  protectCrds: true
  # Alert when deletions damage many Sites. The mode Freeze also refuses further deletions.
  breaker:
    mode: Alert
  # An unexpected alert cancels a deletion. In Production, nothing is purged without an Alertmanager.
  alerts:
    alertmanager:
      url: http://alertmanager-operated.monitoring.svc:9093
