# The objects of the Site acme, apart from the Pods that a custom resource controls.
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: web}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: idle}
spec:
  replicas: 0
  selector: {matchLabels: {app: idle}}
  template:
    metadata: {labels: {app: idle}}
    spec: {containers: [{name: idle, image: idle}]}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: report}
spec:
  schedule: 0 0 29 2 *
  jobTemplate:
    spec:
      template:
        spec: {priorityClassName: nightly, restartPolicy: Never, containers: [{name: report, image: report}]}
---
apiVersion: v1
kind: Pod
metadata: {name: notebook}
spec: {containers: [{name: notebook, image: notebook}]}
---
apiVersion: keda.sh/v1
kind: ScaledObject
metadata:
  name: web
  annotations: {autoscaling.keda.sh/paused-replicas: "2"}
---
# Its schema drops the field that would pause it.
apiVersion: pxc.percona.com/v1
kind: PerconaXtraDBCluster
metadata: {name: mysql}
---
apiVersion: postgresql.cnpg.io/v1
kind: Cluster
metadata: {name: postgres}
---
# The Site already has more than this.
apiVersion: v1
kind: ResourceQuota
metadata: {name: smaller-plan}
spec:
  hard: {pods: "20", count/deployments.apps: "1", count/cronjobs.batch: "0"}
