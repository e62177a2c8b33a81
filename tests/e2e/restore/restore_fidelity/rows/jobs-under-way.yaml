# One Job has a manual selector and waits for a node. Another controller manages the other Job. Neither runs again.
row: running Jobs
wait: ["jsonpath={.status.active}=1 job/import"]
gone: [job/import, job/queued]
notices: [JobLeftOut]
---
apiVersion: batch/v1
kind: Job
metadata: {name: import}
spec:
  manualSelector: true
  selector: {matchLabels: {work: import}}
  template:
    metadata: {labels: {work: import}}
    spec:
      restartPolicy: Never
      terminationGracePeriodSeconds: 1
      nodeSelector: {no-such: node}
      containers: [{name: import, image: "example.invalid/import:1"}]
---
apiVersion: batch/v1
kind: Job
metadata: {name: queued}
spec:
  managedBy: example.invalid/queue
  suspend: false
  backoffLimit: 2
  template:
    spec: {restartPolicy: Never, terminationGracePeriodSeconds: 1, containers: [{name: queued, image: "example.invalid/queued:1"}]}
