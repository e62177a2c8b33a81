# Velero's kinds have no status subresource, so a Backup is restored as finished. No operator's Restore is created again.
row: finished Velero Backup and Restore
cluster: true
same:
- 'backups.velero.io/weekly {.spec.includedNamespaces} {.status.phase} {.status.completionTimestamp} {.status.expiration} {.metadata.labels.velero\.io/storage-location}'
notices: ["NotRunAgain"]
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: backups.velero.io}
spec:
  group: velero.io
  names: {kind: Backup, listKind: BackupList, plural: backups, singular: backup}
  scope: Namespaced
  versions:
  - name: v1
    served: true
    storage: true
    schema:
        openAPIV3Schema:
          type: object
          x-kubernetes-preserve-unknown-fields: true
          properties:
            status:
              type: object
              x-kubernetes-preserve-unknown-fields: true
              properties:
                phase: {type: string, enum: [New, FailedValidation, InProgress, WaitingForPluginOperations, Finalizing, Completed, PartiallyFailed, Failed, Deleting]}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: restores.velero.io}
spec:
  group: velero.io
  names: {kind: Restore, listKind: RestoreList, plural: restores, singular: restore}
  scope: Namespaced
  versions:
  - name: v1
    served: true
    storage: true
    schema:
        openAPIV3Schema:
          type: object
          x-kubernetes-preserve-unknown-fields: true
          properties:
            status:
              type: object
              x-kubernetes-preserve-unknown-fields: true
              properties:
                phase: {type: string, enum: [New, FailedValidation, InProgress, WaitingForPluginOperations, Finalizing, Completed, PartiallyFailed, Failed]}
---
apiVersion: velero.io/v1
kind: Backup
metadata: {name: weekly, labels: {velero.io/storage-location: default}}
spec: {includedNamespaces: [shop], storageLocation: default, ttl: 720h0m0s}
status: {phase: Completed, version: 1, startTimestamp: "2026-01-05T10:00:00Z", completionTimestamp: "2026-01-05T10:05:00Z", expiration: "2036-01-05T10:00:00Z"}
---
apiVersion: velero.io/v1
kind: Restore
metadata: {name: weekly}
spec: {backupName: weekly, includedNamespaces: [shop]}
status: {phase: Completed, startTimestamp: "2026-01-05T11:00:00Z", completionTimestamp: "2026-01-05T11:05:00Z"}
