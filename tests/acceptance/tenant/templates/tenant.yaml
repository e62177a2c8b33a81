{{- $old := lookup "v1" "Secret" .Release.Namespace "password" }}
{apiVersion: v1, kind: Secret, metadata: {name: password}, data: {value: {{ dig "data" "value" (randAlphaNum 16 | b64enc) $old | quote }} }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: files}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: files}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: files}}
  template:
    metadata: {labels: {app: files, revision: "{{ .Release.Revision }}"}}
    spec:
      terminationGracePeriodSeconds: 1
      securityContext: {fsGroup: 999}
      volumes: [{name: files, persistentVolumeClaim: {claimName: files}}]
      containers:
        - name: app
          image: {{ .Values.image | quote }}
          command: [sleep, "1000000"]
          envFrom: [{secretRef: {name: password}}]
          volumeMounts: [{name: files, mountPath: /files}]
