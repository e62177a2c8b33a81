# Flux applies this directory after `flux bootstrap … --path=flux`.
# Without `healthCheckExprs`, Flux waits for days for a held Site, and does not wait for a new request at all.
apiVersion: v1
kind: List
items:
  - apiVersion: kustomize.toolkit.fluxcd.io/v1
    kind: Kustomization
    metadata: {name: tenants, namespace: flux-system}
    spec:
      dependsOn: [{name: reprieve}]
      sourceRef: {kind: GitRepository, name: flux-system}
      path: ./tenants
      interval: 10m
      retryInterval: 1m
      timeout: 2m
      prune: true
      deletionPolicy: Orphan
      # Keeps the annotations that people add with kubectl.
      commonMetadata:
        annotations: {kustomize.toolkit.fluxcd.io/ssa: Merge}
      wait: true
      healthCheckExprs: &health
        - apiVersion: reprieve.dev/v1alpha1
          kind: Site
          # The expression fails while there is no status, and Flux keeps waiting.
          inProgress: &inProgress >-
            !has(status.observedGeneration) || status.conditions.exists(c,
            c.type == 'Reconciling' && c.status == 'True' ||
            c.type == 'Ready' && c.status == 'False' && c.reason in ['Restoring', 'Recreating'])
          failed: &failed >-
            status.conditions.exists(c,
            c.type == 'Stalled' && c.status == 'True' ||
            c.type == 'Drilled' && c.status == 'False' ||
            c.type == 'Ready' && c.status == 'False' &&
            !(c.reason in ['PendingDeletion', 'AwaitingRestore', 'RestoreStopped']))
          # Waiting for approvals or for the retention window does not block Flux.
          current: &current "true"
        - apiVersion: reprieve.dev/v1alpha1
          kind: App
          inProgress: *inProgress
          failed: *failed
          current: *current
        - apiVersion: reprieve.dev/v1alpha1
          kind: Backup
          inProgress: *inProgress
          failed: *failed
          current: *current
        - apiVersion: reprieve.dev/v1alpha1
          kind: DeletionPolicy
          inProgress: *inProgress
          failed: *failed
          current: *current
        - apiVersion: reprieve.dev/v1alpha1
          kind: DeletionRequest
          inProgress: *inProgress
          failed: *failed
          current: *current
        - apiVersion: reprieve.dev/v1alpha1
          kind: Restore
          inProgress: *inProgress
          failed: *failed
          current: *current
        - apiVersion: reprieve.dev/v1alpha1
          kind: RestoreDrill
          inProgress: *inProgress
          failed: *failed
          current: *current
  # A refused request fails only this one, so that it blocks no tenant.
  - apiVersion: kustomize.toolkit.fluxcd.io/v1
    kind: Kustomization
    metadata: {name: requests, namespace: flux-system}
    spec:
      dependsOn: [{name: reprieve}]
      sourceRef: {kind: GitRepository, name: flux-system}
      path: ./requests
      interval: 10m
      timeout: 2m
      prune: true
      deletionPolicy: Orphan
      commonMetadata:
        annotations: {kustomize.toolkit.fluxcd.io/ssa: Merge}
      # From Kubernetes 1.36, the guard would set this itself.
      patches:
        - target: {kind: DeletionRequest}
          patch: |
            apiVersion: reprieve.dev/v1alpha1
            kind: DeletionRequest
            metadata:
              name: all
              annotations:
                reprieve.dev/requested-by: system:serviceaccount:flux-system:kustomize-controller
      wait: true
      healthCheckExprs: *health
  - apiVersion: kustomize.toolkit.fluxcd.io/v1
    kind: Kustomization
    metadata: {name: platform, namespace: flux-system}
    spec:
      dependsOn: [{name: reprieve}]
      sourceRef: {kind: GitRepository, name: flux-system}
      path: ./platform
      interval: 10m
      timeout: 5m
      prune: true
      deletionPolicy: Orphan
      decryption: {provider: sops, secretRef: {name: sops-age}}
      healthChecks:
        - {apiVersion: apps/v1, kind: Deployment, name: reprieve, namespace: reprieve-system}
        - {apiVersion: reprieve.dev/v1alpha1, kind: DeletionPolicy, name: default}
      healthCheckExprs: *health
  # It does not wait, because the operator needs the settings from `platform`.
  - apiVersion: kustomize.toolkit.fluxcd.io/v1
    kind: Kustomization
    metadata: {name: reprieve, namespace: flux-system}
    spec:
      sourceRef: {kind: GitRepository, name: reprieve}
      path: ./deploy
      interval: 1h
      retryInterval: 1m
      prune: true
      deletionPolicy: Orphan
      images: [{name: reprieve, newName: REGISTRY/reprieve, newTag: 0.8.0}]
      # Before Kubernetes 1.36, add: components: [before-1.36]
