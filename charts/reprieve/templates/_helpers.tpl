{{/* What tells the operator's pods from others; it cannot be changed later. */}}
{{- define "reprieve.selector" -}}
app.kubernetes.io/name: reprieve
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "reprieve.pages.selector" -}}
app.kubernetes.io/name: reprieve-pages
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "reprieve.metadata" -}}
name: reprieve
namespace: {{ .Release.Namespace }}
labels:
  {{- include "reprieve.selector" . | nindent 2 }}
  app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
  helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version | replace "+" "_" }}
{{- end }}

{{- define "reprieve.image" -}}
{{- with .Values.image -}}
{{- if .digest }}{{ .repository }}@{{ .digest }}{{ else }}{{ .repository }}:{{ .tag | default $.Chart.AppVersion }}{{ end }}
{{- end }}
{{- end }}

{{/* The operator's flags, as its environment. */}}
{{- define "reprieve.settings" -}}
REPRIEVE_STORE_URL: {{ .Values.store.url | quote }}
{{- if .Values.store.readOnly }}
REPRIEVE_STORE_READ_ONLY: "true"
{{- end }}
{{- if ne .Values.keys.secretName "reprieve-keys" }}
REPRIEVE_KEYS_SECRET: {{ .Values.keys.secretName | quote }}
{{- end }}
{{- with .Values.pages.url }}
REPRIEVE_PAGES_URL: {{ . | quote }}
{{- end }}
{{- with .Values.pages.address }}
REPRIEVE_PAGES_ADDRESS: {{ . | quote }}
{{- end }}
{{- range $name, $value := .Values.settings }}
{{ $name }}: {{ $value | toString | quote }}
{{- end }}
{{- end }}

{{/* The objects of a file that `cargo generate` writes, with these annotations. */}}
{{- define "reprieve.generated" -}}
{{- $annotations := .annotations | default dict }}
{{- range $text := splitList "\n---\n" (.root.Files.Get (printf "files/%s.yaml" .file)) }}
{{- $object := fromYaml $text }}
{{- $own := $object.metadata.annotations | default dict }}
{{- with merge (dict) $annotations $own }}
{{- $_ := set $object.metadata "annotations" . }}
{{- end }}
---
{{ toYaml $object }}
{{- end }}
{{- end }}

{{/* What cannot work is said before anything is installed. */}}
{{- define "reprieve.check" -}}
{{- if ne .Release.Namespace "reprieve-system" }}
{{- fail (printf "install Reprieve into the namespace reprieve-system, not into %s: the guard knows the operator by its account there. Say --namespace reprieve-system --create-namespace" .Release.Namespace) }}
{{- end }}
{{- if not .Values.store.url }}
{{- fail "store.url is missing: say where backups go, as in --set store.url=s3://my-bucket/reprieve" }}
{{- end }}
{{- $there := lookup "apps/v1" "Deployment" .Release.Namespace "reprieve" | default dict }}
{{- $release := dig "metadata" "annotations" "meta.helm.sh/release-name" .Release.Name $there }}
{{- if ne $release .Release.Name }}
{{- fail (printf "this cluster has Reprieve already, as the release %s: one operator and one guard serve all of it. To change it: helm upgrade %s" $release $release) }}
{{- end }}
{{- end }}
