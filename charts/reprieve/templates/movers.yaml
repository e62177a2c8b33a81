{{- if include "reprieve.hasData" . }}
apiVersion: v1
kind: Namespace
metadata:
  name: reprieve-data
  {{- if .Values.guard.enabled }}
  annotations:
    # The guard refuses its deletion, which would fail an upgrade or an uninstallation.
    helm.sh/resource-policy: keep
  {{- end }}
  labels:
    # Movers run as root, because they must read every file and restore its owner.
    pod-security.kubernetes.io/enforce: baseline
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: movers
  namespace: reprieve-data
spec:
  podSelector: {}
  policyTypes: [Ingress, Egress]
  egress:
    - to:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: {{ .Release.Namespace }}
          podSelector:
            matchLabels:
              {{- include "reprieve.gateway.selector" . | nindent 14 }}
    # DNS. OpenShift serves it on port 5353.
    - ports:
        - {protocol: UDP, port: 53}
        - {protocol: TCP, port: 53}
        - {protocol: UDP, port: 5353}
{{- end }}
{{- if .Values.rbac.create }}
{{- if .Capabilities.APIVersions.Has "security.openshift.io/v1" }}
---
{{ .Files.Get "files/openshift.yaml" }}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: reprieve-movers
  namespace: reprieve-data
  annotations:
    reprieve.dev/why: the operator deletes the Job, the Secret and the PVC of each finished mover
rules:
  - {apiGroups: [batch], resources: [jobs], verbs: [delete]}
  - {apiGroups: [""], resources: [secrets, persistentvolumeclaims], verbs: [delete]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: reprieve-movers
  namespace: reprieve-data
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: reprieve-movers}
subjects:
  - {kind: ServiceAccount, name: reprieve, namespace: {{ .Release.Namespace }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: reprieve-movers
  annotations:
    reprieve.dev/why: >-
      a mover reads a volume without a snapshot through a second PersistentVolume; the guard prevents
      the operator from deleting any other
rules:
  - {apiGroups: [""], resources: [persistentvolumes], verbs: [delete]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: reprieve-movers
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: reprieve-movers}
subjects:
  - {kind: ServiceAccount, name: reprieve, namespace: {{ .Release.Namespace }}}
{{- end }}
{{- end }}
