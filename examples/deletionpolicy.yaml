# Deletion rules for the Sites that name this policy in spec.policyRef. Name it `default` to apply
# it to all other Sites. The recycle bin, copies and backups on change are on without a field. See
# docs/deletion.md.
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
  # An unexpected alert cancels a deletion. In Production, nothing is purged without an Alertmanager.
  alerts:
    alertmanager:
      url: http://alertmanager-operated.monitoring.svc:9093
