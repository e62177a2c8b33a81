# Only the sync tool requests deletions. The check for pull requests can only read.
apiVersion: v1
kind: ServiceAccount
metadata: {name: pull-requests, namespace: default}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: reprieve-pull-requests}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: reprieve-viewer}
subjects: [{kind: ServiceAccount, name: pull-requests, namespace: default}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: reprieve-approvers}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: reprieve-approver}
subjects: [{apiGroup: rbac.authorization.k8s.io, kind: Group, name: approvers}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: reprieve-on-call}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: reprieve-restorer}
subjects: [{apiGroup: rbac.authorization.k8s.io, kind: Group, name: on-call}]
