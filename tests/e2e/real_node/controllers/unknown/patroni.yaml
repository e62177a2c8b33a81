# Two synchronous PostgreSQL instances under Patroni, which keeps its state in ConfigMaps or Endpoints.
apiVersion: v1
kind: ServiceAccount
metadata: {name: db, namespace: acme}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: db, namespace: acme}
rules:
  - {apiGroups: [""], resources: [configmaps, endpoints, services, pods], verbs: [get, list, watch, create, patch, update]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: db, namespace: acme}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: db}
subjects: [{kind: ServiceAccount, name: db}]
---
apiVersion: v1
kind: Service
metadata: {name: db, namespace: acme, labels: {app: db}}
spec: {selector: {app: db, role: primary}, ports: [{port: 5432}]}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: settings, namespace: acme, labels: {app: db}}
data:
  patroni.yaml: |
    scope: db
    kubernetes: {namespace: acme, labels: {app: db}, use_endpoints: false}
    restapi: {listen: "0.0.0.0:8008"}
    watchdog: {mode: "off"}
    bootstrap:
      initdb: [data-checksums, no-sync, {wal-segsize: "1"}]
      dcs: {ttl: 60, loop_wait: 5, retry_timeout: 25, synchronous_mode: true, postgresql: {use_pg_rewind: true}}
    postgresql:
      listen: "0.0.0.0:5432"
      data_dir: /data/postgres
      basebackup: [{checkpoint: fast}, no-sync]
      parameters: {unix_socket_directories: /tmp, shared_buffers: 16MB, autovacuum: "off", jit: "off"}
      pg_hba: [local all all trust, host all all all trust, host replication all all trust]
      authentication: {superuser: {username: postgres}, replication: {username: standby}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, namespace: acme, labels: {app: db}}
spec:
  replicas: 2
  podManagementPolicy: Parallel
  persistentVolumeClaimRetentionPolicy: {whenScaled: Delete}
  selector: {matchLabels: {app: db}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
  template:
    metadata: {labels: {app: db, cluster-name: db}}
    spec:
      serviceAccountName: db
      securityContext: {fsGroup: 999, fsGroupChangePolicy: OnRootMismatch}
      volumes: [{name: settings, configMap: {name: settings}}]
      containers:
        - name: db
          image: patroni:sandbox
          imagePullPolicy: Never
          resources: {requests: {cpu: 100m}}
          volumeMounts: [{name: data, mountPath: /data}, {name: settings, mountPath: /settings}]
          # A Pod is ready even if no instance leads.
          readinessProbe: {httpGet: {path: /liveness, port: 8008}, periodSeconds: 3, timeoutSeconds: 10}
          env:
            - {name: PATH, value: "/usr/lib/postgresql/15/bin:/usr/bin:/bin"}
            - {name: PYTHONPATH, value: /opt/patroni}
            - {name: PATRONI_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: ADDRESS, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: PATRONI_KUBERNETES_POD_IP, value: "$(ADDRESS)"}
            - {name: PATRONI_RESTAPI_CONNECT_ADDRESS, value: "$(ADDRESS):8008"}
            - {name: PATRONI_POSTGRESQL_CONNECT_ADDRESS, value: "$(ADDRESS):5432"}
          # db-1 becomes the first primary, because a rollout replaces that Pod first.
          command:
            - sh
            - -c
            - |
              while [ "$PATRONI_NAME" = db-0 ] && [ ! -d /data/postgres ] && ! pg_isready -q -h db; do sleep 1; done
              exec python3.11 -m patroni /settings/patroni.yaml
