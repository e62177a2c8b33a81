apiVersion: v1
kind: Pod
metadata:
  name: reprieve-test
  namespace: {{ .Release.Namespace }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  restartPolicy: Never
  nodeSelector:
    kubernetes.io/os: linux
  automountServiceAccountToken: false
  {{- with .Values.imagePullSecrets }}
  imagePullSecrets:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  securityContext:
    {{- include "reprieve.podSecurityContext" . | nindent 4 }}
  containers:
    - name: ready
      image: {{ include "reprieve.image" . }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      args: [probe, http://reprieve.{{ .Release.Namespace }}.svc:8080/readyz]
      securityContext:
        {{- toYaml .Values.securityContext | nindent 8 }}
