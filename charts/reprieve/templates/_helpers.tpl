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

{{/* Not empty if the gateway and the movers are installed. */}}
{{- define "reprieve.hasData" -}}
{{- $isBucket := regexMatch "^(s3|gs|az)://" (.Values.store.url | default "") }}
{{- if ternary $isBucket (.Values.data).enabled (eq (toString (.Values.data).enabled) "auto") }}true{{ end }}
{{- end }}

{{/* The operator's flags as environment variables. */}}
{{- define "reprieve.settings" -}}
REPRIEVE_STORE_URL: {{ .Values.store.url | default "file:///var/lib/reprieve/trial-store" | quote }}
{{- if .Values.store.readOnly }}
REPRIEVE_STORE_READ_ONLY: "true"
{{- end }}
{{- with .Values.store.sourceUrl }}
REPRIEVE_SOURCE_STORE_URL: {{ . | quote }}
{{- end }}
{{- if eq (toString .Values.guard.mode) "Warn" }}
REPRIEVE_GUARD_MODE: Warn
{{- end }}
{{- if not .Values.guard.enabled }}
REPRIEVE_READY_WITHOUT_GUARD: "true"
{{- end }}
{{- if ne .Values.keys.secretName "reprieve-keys" }}
REPRIEVE_KEYS_SECRET: {{ .Values.keys.secretName | quote }}
{{- end }}
{{- if .Values.keys.unencrypted }}
REPRIEVE_ALLOW_UNENCRYPTED: "true"
{{- end }}
{{- if include "reprieve.hasData" . }}
{{- $mover := dict "image" (include "reprieve.image" .) "imagePullPolicy" .Values.image.pullPolicy "imagePullSecrets" .Values.imagePullSecrets }}
{{- if .Values.data.keepLastSnapshot }}
{{- $_ := set $mover "keepLastSnapshot" true }}
{{- end }}
REPRIEVE_MOVER_SETTINGS: {{ merge $mover .Values.data.mover | toJson | quote }}
{{- if ne (toString .Values.data.movers) "auto" }}
REPRIEVE_DATA_MOVERS: {{ .Values.data.movers | quote }}
{{- end }}
{{- else if ne (toString (.Values.data).enabled) "auto" }}
REPRIEVE_MOVER_SETTINGS: none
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
{{- if include "reprieve.hasData" . }}
{{- fail "data.enabled needs a bucket. Set store.url, and store.pvc.enabled=false" }}
{{- end }}
{{- else if not .Values.store.url }}
{{- fail "store.url is required. Set the backup store, for example: --set store.url=s3://my-bucket/reprieve" }}
{{- end }}
{{- if and (include "reprieve.hasData" .) (not (and .Values.data.gateway .Values.data.mover)) }}
{{- fail "the defaults for data are missing. Use --reset-then-reuse-values instead of --reuse-values" }}
{{- end }}
{{- if and (eq (toString .Values.drill.data) "true") (not (include "reprieve.hasData" .)) }}
{{- fail "drill.data requires data.enabled. Add --set data.enabled=true" }}
{{- end }}
{{- $existing := lookup "apps/v1" "Deployment" .Release.Namespace "reprieve" | default dict }}
{{- $release := dig "metadata" "annotations" "meta.helm.sh/release-name" .Release.Name $existing }}
{{- if ne $release .Release.Name }}
{{- fail (printf "Reprieve is already installed as release %s, and a cluster can have only one. To change it, run: helm upgrade %s" $release $release) }}
{{- end }}
{{- include "reprieve.keys.check" . }}
{{- with (.Values.policy).spec }}
{{- include "reprieve.policy.check" (dict "root" $ "spec" . "operator" $existing) }}
{{- end }}
{{- end }}

{{/*
Stops an installation without keys. The chart must not generate them, because they would be lost with the
cluster. Where Helm cannot see the keys, the operator checks them when it starts.
*/}}
{{- define "reprieve.keys.check" -}}
{{- $needsNone := or .Values.keys.unencrypted .Values.store.readOnly (eq (int .Values.replicaCount) 0) }}
{{- $hasOthers := regexMatch "(?i)age.recipient" (toJson (list .Values.settings .Values.extraArgs .Values.extraEnv)) }}
{{- $isCreated := contains .Values.keys.secretName (toJson .Values.extraObjects) }}
{{- if not (or $needsNone $hasOthers $isCreated) }}
{{- /* Without a cluster, as in `helm template`, every lookup is empty. */}}
{{- if lookup "rbac.authorization.k8s.io/v1" "ClusterRole" "" "cluster-admin" }}
{{- $keys := (lookup "v1" "Secret" .Release.Namespace .Values.keys.secretName).data | default dict }}
{{- if not (and (hasKey $keys "identity.txt") (hasKey $keys "signing.pem")) }}
{{- fail (printf "the Secret %s needs identity.txt and signing.pem, because backups contain every tenant's Secrets. To create the keys and your copy of them, run `kubectl reprieve init --store %s`. To stay unencrypted, add --set keys.unencrypted=true" .Values.keys.secretName (.Values.store.url | default "pvc")) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- define "reprieve.drill" -}}
{{- $drill := fromYaml (.Files.Get "files/drill.yaml") }}
{{- $_ := set $drill.spec "schedule" .Values.drill.schedule }}
{{- $_ := set $drill.spec "timeZone" .Values.drill.timeZone }}
{{- $_ := set $drill.spec.sample "sites" .Values.drill.sites }}
{{- if and .Values.drill.data (include "reprieve.hasData" .) }}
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

{{/* The labels that a selector of the cluster's Prometheus objects asks for, apart from those that the chart sets. */}}
{{- define "reprieve.prometheus.labels" -}}
{{- $root := first . }}
{{- $selector := last . }}
{{- $labels := dict }}
{{- if $root.Capabilities.APIVersions.Has "monitoring.coreos.com/v1/Prometheus" }}
{{- range (lookup "monitoring.coreos.com/v1" "Prometheus" "" "").items }}
{{- $labels = merge $labels (dig "spec" $selector "matchLabels" dict .) }}
{{- end }}
{{- end }}
{{- range keys (include "reprieve.metadata" $root | fromYaml).labels }}
{{- $labels = unset $labels . }}
{{- end }}
{{- toYaml $labels }}
{{- end }}
