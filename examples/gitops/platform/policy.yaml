# Every omitted field has its built-in value. The sync tool may weaken this policy, so require reviews for this directory.
apiVersion: reprieve.dev/v1alpha1
kind: DeletionPolicy
metadata:
  name: default
spec:
  environment: Production
  keepBackups: {days: 7, weeks: 4, months: 12}
  alerts:
    alertmanager:
      url: http://alertmanager-operated.monitoring.svc:9093
    matchers: ['severity="critical"']
