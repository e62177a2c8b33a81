{{/* Objects that are the same in every installation. */}}
{{- if .Values.crds.enabled }}
{{- /* Helm deletes CRDs before admission policies, so the guard would make the uninstall fail. */}}
{{- $keep := ternary (dict "helm.sh/resource-policy" "keep") dict (or .Values.crds.keep .Values.guard.enabled) }}
{{- include "reprieve.generated" (dict "root" . "file" "crds" "annotations" $keep) }}
{{- end }}
{{- if .Values.rbac.create }}
{{- include "reprieve.generated" (dict "root" . "file" "rbac") }}
{{- end }}
{{- include "reprieve.generated" (dict "root" . "file" "account" "annotations" .Values.serviceAccount.annotations) }}
{{- include "reprieve.generated" (dict "root" . "file" "flow") }}
{{- if .Values.guard.enabled }}
{{- include "reprieve.generated" (dict "root" . "file" "admission") }}
{{- include "reprieve.generated" (dict "root" . "file" (printf "admission-%s" (.Values.guard.mode | default "Enforce" | lower))) }}
{{- /* Requires Kubernetes 1.36 or later. */}}
{{- if .Capabilities.APIVersions.Has "admissionregistration.k8s.io/v1/MutatingAdmissionPolicy" }}
{{- include "reprieve.generated" (dict "root" . "file" "mutation") }}
{{- end }}
{{- end }}
