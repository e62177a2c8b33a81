# Restores five Sites into temporary namespaces every Sunday and compares them with their backups.
# To run it now: kubectl reprieve drill weekly. See docs/backups.md#restore-drills.
apiVersion: reprieve.dev/v1alpha1
kind: RestoreDrill
metadata:
  name: weekly
spec:
  # Without a schedule, the drill runs once, when you create it.
  schedule: "0 5 * * 0"
  timeZone: Europe/Berlin
  sample:
    sites: 5
    # Selects the Sites that have gone longest without a drill.
    strategy: Oldest
