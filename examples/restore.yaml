# Restores the Site from site.yaml, or whatever it is missing, from its newest verified backup. If
# nothing is missing, the Restore fails with SiteLives and changes nothing. See docs/recover.md#restore-from-a-backup.
apiVersion: reprieve.dev/v1alpha1
kind: Restore
metadata:
  name: acme-again
spec:
  source:
    sites:
      ids:
        - site-4711
      # To ignore backups that were taken after the loss:
      # atTime: "2026-11-20T06:00:00Z"
    # To undo the purge from deletionrequest.yaml, replace `sites` with:
    # deletionRequestRef:
    #   name: contract-ended
  # To restore only one object:
  # include:
  #   - {kind: Secret, namespace: acme, name: payment}
