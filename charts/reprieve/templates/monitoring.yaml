{{- if ternary (.Capabilities.APIVersions.Has "monitoring.coreos.com/v1/ServiceMonitor") .Values.serviceMonitor.enabled (eq (toString .Values.serviceMonitor.enabled) "auto") }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "reprieve.metadata" . | nindent 2 }}
  {{- with .Values.serviceMonitor.labels | default (include "reprieve.prometheus.labels" (list . "serviceMonitorSelector") | fromYaml) }}
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "reprieve.selector" . | nindent 6 }}
  endpoints:
    - port: metrics
      interval: {{ .Values.serviceMonitor.interval }}
{{- end }}
{{- if ternary (.Capabilities.APIVersions.Has "monitoring.coreos.com/v1/PrometheusRule") .Values.prometheusRule.enabled (eq (toString .Values.prometheusRule.enabled) "auto") }}
{{- $alerts := fromYaml (.Files.Get "files/alerts.yaml") }}
{{- with $base := .Values.prometheusRule.runbookBaseUrl }}
{{- range (first $alerts.spec.groups).rules }}
{{- $_ := set .annotations "runbook_url" (printf "%s/%s" (trimSuffix "/" $base) (base .annotations.runbook)) }}
{{- end }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "reprieve.metadata" . | nindent 2 }}
  {{- with .Values.prometheusRule.labels | default (include "reprieve.prometheus.labels" (list . "ruleSelector") | fromYaml) }}
    {{- toYaml . | nindent 4 }}
  {{- end }}
  annotations:
    {{- toYaml $alerts.metadata.annotations | nindent 4 }}
spec:
  {{- toYaml $alerts.spec | nindent 2 }}
{{- end }}
{{- if .Values.grafanaDashboard.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: reprieve-dashboard
  namespace: {{ .Release.Namespace }}
  {{- with .Values.grafanaDashboard.labels }}
  labels:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.grafanaDashboard.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
data:
  reprieve.json: |-
    {{- .Files.Get "files/dashboard.json" | nindent 4 }}
{{- end }}
