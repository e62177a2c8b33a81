{{- if .Values.pages.serve }}
{{- if not .Values.pages.url }}
{{- fail "pages.url is required when pages.serve is true. Set the directory or bucket for the pages" }}
{{- end }}
{{- with .Values.pages.serviceAccountAnnotations }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: reprieve-pages
  namespace: {{ $.Release.Namespace }}
  annotations:
    {{- toYaml . | nindent 4 }}
---
{{- end }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: reprieve-pages
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "reprieve.pages.selector" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicaCount }}
  selector:
    matchLabels:
      {{- include "reprieve.pages.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "reprieve.pages.selector" . | nindent 8 }}
        {{- with .Values.pages.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- if .Values.pages.serviceAccountAnnotations }}
      serviceAccountName: reprieve-pages
      {{- end }}
      # The page server does not use the Kubernetes API.
      automountServiceAccountToken: false
      nodeSelector:
        kubernetes.io/os: linux
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        {{- include "reprieve.podSecurityContext" . | nindent 8 }}
      containers:
        - name: pages
          image: {{ include "reprieve.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [pages]
          env:
            - name: REPRIEVE_PAGES_URL
              value: {{ .Values.pages.url | quote }}
            {{- if .Values.caConfigMap }}
            {{- include "reprieve.ca.env" . | nindent 12 }}
            {{- end }}
            {{- with .Values.pages.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - name: http
              containerPort: 8080
          livenessProbe:
            httpGet:
              path: /livez
              port: http
          resources:
            {{- toYaml .Values.pages.resources | nindent 12 }}
          securityContext:
            {{- toYaml .Values.securityContext | nindent 12 }}
      {{- if or .Values.caConfigMap .Values.extraVolumeMounts }}
          volumeMounts:
            {{- if .Values.caConfigMap }}
            {{- include "reprieve.ca.mount" . | nindent 12 }}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      {{- end }}
      {{- if or .Values.caConfigMap .Values.extraVolumes }}
      volumes:
        {{- if .Values.caConfigMap }}
        {{- include "reprieve.ca.volume" . | nindent 8 }}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: reprieve-pages
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "reprieve.pages.selector" . | nindent 4 }}
spec:
  selector:
    {{- include "reprieve.pages.selector" . | nindent 4 }}
  ports:
    - name: http
      port: 80
      targetPort: http
{{- end }}
