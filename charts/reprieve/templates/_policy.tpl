{{/*
Rejects a policy.spec that cannot take effect, as far as Helm can know that. The operator asks the guard
about the rest, and is not ready if it refuses.
*/}}
{{- define "reprieve.policy.check" -}}
{{- range splitList "\n---\n" (.root.Files.Get "files/crds.yaml" | replace "\r\n" "\n") }}
{{- if contains "name: deletionpolicies.reprieve.dev" . }}
{{- $schema := (first (fromYaml .).spec.versions).schema.openAPIV3Schema.properties.spec }}
{{- include "reprieve.policy.fields" (dict "path" "policy.spec" "value" $.spec "schema" $schema) }}
{{- end }}
{{- end }}
{{- $live := dict }}
{{- if .root.Capabilities.APIVersions.Has "reprieve.dev/v1alpha1/DeletionPolicy" }}
{{- $live = lookup "reprieve.dev/v1alpha1" "DeletionPolicy" "" "default" }}
{{- end }}
{{- if $live }}
{{- /* The policy may have been edited since it was created, so only a changed value must agree with it. */}}
{{- $earlier := dict }}
{{- range dig "spec" "template" "spec" "containers" list .operator }}
{{- range .env }}
{{- if eq .name "REPRIEVE_INITIAL_POLICY" }}
{{- $earlier = (fromJson .value).spec }}
{{- end }}
{{- end }}
{{- end }}
{{- range $field, $value := .spec }}
{{- $wanted := dict $field $value }}
{{- $isNew := ne (toJson $earlier) (toJson (mergeOverwrite (deepCopy $earlier) (deepCopy $wanted))) }}
{{- if and $isNew (ne (toJson $live.spec) (toJson (mergeOverwrite (deepCopy $live.spec) (deepCopy $wanted)))) }}
{{- fail (printf "policy.spec.%s cannot take effect, because DeletionPolicy default exists and Helm never changes it. Remove that value, or first run: kubectl patch deletionpolicy default --type=merge -p '%s'" $field (toJson (dict "spec" $wanted))) }}
{{- end }}
{{- end }}
{{- else if or .spec.alerts (eq (toString .spec.environment) "Development") }}
{{- fail "policy.spec cannot have alerts or the environment Development, because the guard lets only a person set those. Remove them from the values, and apply your policy after the installation. See docs/deletion.md#change-the-policy" }}
{{- end }}
{{- end }}

{{/* Rejects unknown fields and wrong types. */}}
{{- define "reprieve.policy.fields" -}}
{{- $kinds := dict "object" "map" "array" "slice" "boolean" "bool" "string" "string" "integer" "float64 int64" }}
{{- if kindIs "invalid" .value }}
{{- else if not (has (kindOf .value) (splitList " " (get $kinds .schema.type))) }}
{{- fail (printf "%s must have the type %s, and is %s. See docs/reference/deletionpolicy.md" .path .schema.type (toJson .value)) }}
{{- else if kindIs "map" .value }}
{{- range $field, $value := .value }}
{{- if not (hasKey $.schema.properties $field) }}
{{- fail (printf "%s.%s is unknown. Use one of: %s" $.path $field (keys $.schema.properties | sortAlpha | join ", ")) }}
{{- end }}
{{- include "reprieve.policy.fields" (dict "path" (printf "%s.%s" $.path $field) "value" $value "schema" (get $.schema.properties $field)) }}
{{- end }}
{{- else if kindIs "slice" .value }}
{{- range $index, $value := .value }}
{{- include "reprieve.policy.fields" (dict "path" (printf "%s[%d]" $.path $index) "value" $value "schema" $.schema.items) }}
{{- end }}
{{- end }}
{{- end }}
