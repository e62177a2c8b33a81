# Objects for the tests of `classify` and of the freeze.
# `usually` is the class of the object's deletion in the usual course, if that is routine.
# `freezeAllows` says who can delete it during a freeze, apart from the garbage collector and exempt users.
- freezeAllows: nobody
  object:
    apiVersion: v1
    kind: Secret
    metadata:
      name: password
- freezeAllows: nobody
  object:
    apiVersion: v1
    kind: Secret
    metadata:
      name: owned
      ownerReferences: [{apiVersion: example.com/v1, kind: Database, name: o, uid: o, controller: true}]
- freezeAllows: anyone
  object:
    apiVersion: v1
    kind: Secret
    metadata:
      name: install-hook
      annotations: {helm.sh/hook: pre-install}
- freezeAllows: anyone
  usually: Renewal
  object:
    apiVersion: v1
    kind: Secret
    metadata:
      name: upgrade-hook
      annotations: {helm.sh/hook: pre-upgrade}
- freezeAllows: anyone
  usually: Temporary
  object:
    apiVersion: v1
    kind: Secret
    metadata:
      name: cleaned-hook
      annotations: {helm.sh/hook: pre-install, helm.sh/hook-delete-policy: hook-succeeded}
- freezeAllows: anyone
  usually: Temporary
  object:
    apiVersion: v1
    kind: ConfigMap
    metadata:
      name: sync-hook
      annotations: {argocd.argoproj.io/hook: PreSync, argocd.argoproj.io/hook-delete-policy: HookSucceeded}
- freezeAllows: nobody
  object:
    apiVersion: v1
    kind: ConfigMap
    metadata:
      name: not-synced
      annotations: {argocd.argoproj.io/hook: Skip}
- freezeAllows: anyone
  usually: Temporary
  object:
    apiVersion: v1
    kind: Secret
    metadata:
      name: next-key
      labels: {cert-manager.io/next-private-key: "true"}
- freezeAllows: anyone
  usually: History
  object:
    apiVersion: v1
    kind: Secret
    metadata:
      name: sh.helm.release.v1.shop.v1
      labels: {status: superseded}
- freezeAllows: nobody
  usually: History
  object:
    apiVersion: v1
    kind: Secret
    metadata:
      name: sh.helm.release.v1.shop.v2
      labels: {status: deployed}
- freezeAllows: nobody
  usually: Renewal
  object:
    apiVersion: v1
    kind: Secret
    metadata:
      name: registry
    type: kubernetes.io/dockerconfigjson
    stringData: {.dockerconfigjson: "{}"}
- freezeAllows: nobody
  usually: Dependent
  object:
    apiVersion: v1
    kind: Secret
    metadata:
      name: of-job
      ownerReferences: [{apiVersion: batch/v1, kind: Job, name: o, uid: o, controller: true}]
- freezeAllows: anyone
  usually: ScaleIn
  object:
    apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      name: of-pod
      ownerReferences: [{apiVersion: v1, kind: Pod, name: o, uid: o, controller: true}]
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
- freezeAllows: nobody
  object:
    apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      name: owned
      ownerReferences: [{apiVersion: example.com/v1, kind: Database, name: o, uid: o, controller: true}]
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
- freezeAllows: nobody
  object:
    apiVersion: v1
    kind: Service
    metadata:
      name: plain
    spec: {clusterIP: None}
- freezeAllows: controllers
  object:
    apiVersion: v1
    kind: Service
    metadata:
      name: owned
      ownerReferences: [{apiVersion: example.com/v1, kind: Database, name: o, uid: o, controller: true}]
    spec: {clusterIP: None}
- freezeAllows: controllers
  object:
    apiVersion: policy/v1
    kind: PodDisruptionBudget
    metadata:
      name: replicas
- freezeAllows: anyone
  object:
    apiVersion: rbac.authorization.k8s.io/v1
    kind: RoleBinding
    metadata:
      name: script
    roleRef: {kind: ClusterRole, name: admin}
- freezeAllows: anyone
  object:
    apiVersion: v1
    kind: Secret
    metadata:
      name: token
      annotations: {kubernetes.io/service-account.name: default}
    type: kubernetes.io/service-account-token
