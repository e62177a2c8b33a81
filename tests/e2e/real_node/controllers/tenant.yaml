# A database with a replica, and a client that keeps its connection as a pool does. The client appends
# each acknowledged row to a file outside the cluster. Nothing creates the table again, so an empty
# database cannot pass for the real one.
apiVersion: postgresql.cnpg.io/v1
kind: Cluster
metadata: {name: db, namespace: TENANT, labels: {version: vVERSION}}
spec:
  instances: 2
  imageName: postgres:18
  imagePullPolicy: Never
  postgresUID: 999
  postgresGID: 999
  storage: {size: 1Gi}
  # The primary goes on committing for this long after its replica has stopped.
  smartShutdownTimeout: 15
  postgresql: {parameters: {work_mem: VERSIONMB, shared_buffers: 16MB}}
  bootstrap: {initdb: {database: app, owner: app, walSegmentSize: 1}}
  # A busy machine must not cause restarts.
  probes:
    startup: {periodSeconds: 2, timeoutSeconds: 30}
    liveness: {timeoutSeconds: 30, failureThreshold: 30, isolationCheck: {enabled: false}}
    readiness: {periodSeconds: 3, timeoutSeconds: 30}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: files, namespace: TENANT, labels: {version: vVERSION}}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: files, namespace: TENANT, labels: {version: vVERSION}}
spec:
  replicas: 1
  selector: {matchLabels: {app: files}}
  template:
    metadata: {labels: {app: files}}
    spec:
      terminationGracePeriodSeconds: 10
      securityContext: {fsGroup: 999}
      volumes: [{name: files, persistentVolumeClaim: {claimName: files}}]
      containers:
        - name: app
          image: postgres:sandbox
          command: [sleep, "1000000"]
          volumeMounts: [{name: files, mountPath: /files}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: client, namespace: TENANT, labels: {version: vVERSION}}
spec:
  replicas: 1
  selector: {matchLabels: {app: client}}
  template:
    metadata: {labels: {app: client}}
    spec:
      terminationGracePeriodSeconds: 1
      volumes: [{name: ledger, hostPath: {path: /run/node/sandbox/ledger}}]
      containers:
        - name: client
          image: postgres:sandbox
          env: [{name: PGPASSWORD, valueFrom: {secretKeyRef: {name: db-app, key: password}}}]
          command:
            - sh
            - -c
            - |
              while sleep 1; do
                echo 'insert into orders values (gen_random_uuid()) returning id \watch 0.2' |
                  psql -qAt 'host=db-rw user=app connect_timeout=3 tcp_user_timeout=5000' |
                  while read -r row; do [ -z "$row" ] || echo "$row" >> /ledger/TENANT; done
              done
          volumeMounts: [{name: ledger, mountPath: /ledger}]
