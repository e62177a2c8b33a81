{{- if (.Values.store.pvc).enabled }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: reprieve-store
  namespace: {{ .Release.Namespace }}
  annotations:
    # It has the backups, and the guard refuses its deletion.
    helm.sh/resource-policy: keep
spec:
  accessModes: [ReadWriteOnce]
  {{- with .Values.store.pvc.storageClass }}
  storageClassName: {{ . | quote }}
  {{- end }}
  resources:
    requests:
      storage: {{ .Values.store.pvc.size | quote }}
{{- end }}
