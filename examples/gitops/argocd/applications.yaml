# No Application has Argo CD's finalizer, so deleting one leaves its objects alone.
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {name: reprieve, namespace: argocd}
spec:
  project: default
  destination: {server: "https://kubernetes.default.svc"}
  source:
    repoURL: https://git.example.com/mirrors/reprieve
    targetRevision: v0.8.0
    path: deploy
    kustomize:
      images: ["reprieve=REGISTRY/reprieve:0.8.0"]
      # Before Kubernetes 1.36, add: components: [before-1.36]
  syncPolicy:
    automated: {prune: true, selfHeal: true}
    syncOptions: [ServerSideApply=true]
    retry: {limit: 10}
---
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {name: platform, namespace: argocd}
spec:
  project: default
  destination: {server: "https://kubernetes.default.svc"}
  source:
    repoURL: https://git.example.com/platform
    targetRevision: main
    path: platform
  syncPolicy:
    automated: {prune: true, selfHeal: true}
    syncOptions: [ServerSideApply=true]
    retry: {limit: 10}
---
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {name: tenants, namespace: argocd}
spec:
  project: default
  destination: {server: "https://kubernetes.default.svc"}
  source:
    repoURL: https://git.example.com/platform
    targetRevision: main
    path: tenants
    directory: {recurse: true}
  syncPolicy:
    automated: {prune: true, selfHeal: true}
    syncOptions: [ServerSideApply=true]
    retry: {limit: 10}
---
# A request that awaits approval is Suspended, and a refused one is Degraded. Neither blocks a tenant.
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {name: requests, namespace: argocd}
spec:
  project: default
  destination: {server: "https://kubernetes.default.svc"}
  source:
    repoURL: https://git.example.com/platform
    targetRevision: main
    path: requests
  syncPolicy:
    automated: {prune: true, allowEmpty: true, selfHeal: true}
    syncOptions: [ServerSideApply=true]
    retry: {limit: 10}
