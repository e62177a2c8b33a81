{{/* The selector of the operator's Pods. A Deployment's selector is immutable. */}}
{{- define "reprieve.selector" -}}
app.kubernetes.io/name: reprieve
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "reprieve.pages.selector" -}}
app.kubernetes.io/name: reprieve-pages
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "reprieve.gateway.selector" -}}
app.kubernetes.io/name: reprieve-gateway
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

{{/* The operator's flags as environment variables. */}}
{{- define "reprieve.settings" -}}
REPRIEVE_STORE_URL: {{ .Values.store.url | default "file:///var/lib/reprieve/trial-store" | quote }}
{{- if .Values.store.readOnly }}
REPRIEVE_STORE_READ_ONLY: "true"
{{- end }}
{{- if eq (toString .Values.guard.mode) "Warn" }}
REPRIEVE_GUARD_MODE: Warn
{{- end }}
{{- if ne .Values.keys.secretName "reprieve-keys" }}
REPRIEVE_KEYS_SECRET: {{ .Values.keys.secretName | quote }}
{{- end }}
{{- if (.Values.data).enabled }}
{{- $mover := dict "image" (include "reprieve.image" .) "imagePullPolicy" .Values.image.pullPolicy "imagePullSecrets" .Values.imagePullSecrets }}
{{- if .Values.data.keepLastSnapshot }}
{{- $_ := set $mover "keepLastSnapshot" true }}
{{- end }}
REPRIEVE_MOVER_SETTINGS: {{ merge $mover .Values.data.mover | toJson | quote }}
{{- if ne (toString .Values.data.movers) "auto" }}
REPRIEVE_DATA_MOVERS: {{ .Values.data.movers | quote }}
{{- end }}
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

{{/* OpenShift assigns IDs from the namespace's range, and refuses a Pod that has the default ones. */}}
{{- define "reprieve.podSecurityContext" -}}
{{- $context := deepCopy (.Values.podSecurityContext | default dict) }}
{{- if .Capabilities.APIVersions.Has "security.openshift.io/v1" }}
{{- range list "runAsUser" "runAsGroup" "fsGroup" }}
{{- if eq (toString (get $context .)) "65532" }}
{{- $_ := unset $context . }}
{{- end }}
{{- end }}
{{- end }}
{{- toYaml $context }}
{{- end }}

{{/* The variable, the mount and the volume that add a ConfigMap's CAs to those of the image. */}}
{{- define "reprieve.ca.env" -}}
- name: SSL_CERT_DIR
  value: /etc/ssl/certs:/etc/reprieve/ca
{{- end }}

{{- define "reprieve.ca.mount" -}}
- name: reprieve-ca
  mountPath: /etc/reprieve/ca
  readOnly: true
{{- end }}

{{- define "reprieve.ca.volume" -}}
- name: reprieve-ca
  configMap:
    name: {{ .Values.caConfigMap }}
{{- end }}

{{/* Renders the objects of a generated file and adds annotations. */}}
{{- define "reprieve.generated" -}}
{{- $annotations := .annotations | default dict }}
{{- range $text := splitList "\n---\n" (.root.Files.Get (printf "files/%s.yaml" .file) | replace "\r\n" "\n") }}
{{- $object := fromYaml $text }}
{{- $own := $object.metadata.annotations | default dict }}
{{- with merge (dict) $annotations $own }}
{{- $_ := set $object.metadata "annotations" . }}
{{- end }}
---
{{ toYaml $object }}
{{- end }}
{{- end }}

{{/* Rejects invalid values before anything is installed. */}}
{{- define "reprieve.check" -}}
{{- if ne .Release.Namespace "reprieve-system" }}
{{- fail (printf "cannot install into namespace %s, because the guard accepts only the operator's ServiceAccount in reprieve-system. Use --namespace reprieve-system --create-namespace" .Release.Namespace) }}
{{- end }}
{{- if regexMatch "[?#]|^[^/]*//[^/]*:|^(s3|gs)://[^/]*@|^(s3|gs|az):.*/[.][.](/|$)" (.Values.store.url | default "") }}
{{- fail "store.url must not contain a user, a password, a port, .., ? or #. Existing backups are stored without those parts. Put credentials and AWS_ENDPOINT into the Secret that store.secretName names" }}
{{- end }}
{{- if (.Values.store.pvc).enabled }}
{{- if .Values.store.url }}
{{- fail "store.url and store.pvc.enabled exclude each other. To use the URL, add --set store.pvc.enabled=false" }}
{{- end }}
{{- if (.Values.data).enabled }}
{{- fail "data.enabled needs a bucket. Set store.url, and store.pvc.enabled=false" }}
{{- end }}
{{- else if not .Values.store.url }}
{{- fail "store.url is required. Set the backup store, for example: --set store.url=s3://my-bucket/reprieve" }}
{{- end }}
{{- if and (.Values.data).enabled (not (and .Values.data.gateway .Values.data.mover)) }}
{{- fail "the defaults for data are missing. Use --reset-then-reuse-values instead of --reuse-values" }}
{{- end }}
{{- if and .Values.drill.data (not (.Values.data).enabled) }}
{{- fail "drill.data requires data.enabled. Add --set data.enabled=true" }}
{{- end }}
{{- $existing := lookup "apps/v1" "Deployment" .Release.Namespace "reprieve" | default dict }}
{{- $release := dig "metadata" "annotations" "meta.helm.sh/release-name" .Release.Name $existing }}
{{- if ne $release .Release.Name }}
{{- fail (printf "Reprieve is already installed as release %s, and a cluster can have only one. To change it, run: helm upgrade %s" $release $release) }}
{{- end }}
{{- with (.Values.policy).spec }}
{{- include "reprieve.policy.check" (dict "root" $ "spec" . "operator" $existing) }}
{{- end }}
{{- end }}

{{- define "reprieve.drill" -}}
{{- $drill := fromYaml (.Files.Get "files/drill.yaml") }}
{{- $_ := set $drill.spec "schedule" .Values.drill.schedule }}
{{- $_ := set $drill.spec "timeZone" .Values.drill.timeZone }}
{{- $_ := set $drill.spec.sample "sites" .Values.drill.sites }}
{{- if .Values.drill.data }}
{{- $_ := set $drill.spec "data" true }}
{{- $_ := set $drill.spec "timeoutSeconds" 21600 }}
{{- end }}
{{- toYaml $drill }}
{{- end }}

{{- /* The drill with the metadata by which Helm recognizes it as part of this release. */}}
{{- define "reprieve.initialDrill" -}}
{{- $drill := fromYaml (include "reprieve.drill" .) }}
{{- $_ := set $drill.metadata "labels" (dict "app.kubernetes.io/managed-by" "Helm") }}
{{- $_ := set $drill.metadata.annotations "meta.helm.sh/release-name" .Release.Name }}
{{- $_ := set $drill.metadata.annotations "meta.helm.sh/release-namespace" .Release.Namespace }}
{{- toJson $drill }}
{{- end }}
