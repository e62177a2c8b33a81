{{- /* Helm cannot install a CRD and its objects together. Until the CRD exists, the operator creates the drill. */}}
{{- if and .Values.drill.enabled (.Capabilities.APIVersions.Has "reprieve.dev/v1alpha1/RestoreDrill") }}
{{- $drill := fromYaml (include "reprieve.drill" .) }}
{{- $live := lookup "reprieve.dev/v1alpha1" "RestoreDrill" "" $drill.metadata.name }}
{{- /* Helm would refuse the whole upgrade because of a drill that a user has created. */}}
{{- if or (not $live) (eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $live) .Release.Name) }}
{{- toYaml $drill }}
{{- end }}
{{- end }}
