{{- $old := lookup "v1" "Secret" .Release.Namespace "db" }}
apiVersion: v1
kind: Secret
metadata: {name: db}
data:
  password: {{ if .Values.generate }}{{ randAlphaNum 16 | b64enc }}{{ else }}{{ $old.data.password }}{{ end }}
---
apiVersion: v1
kind: Service
metadata: {name: db}
spec: {selector: {tier: db}, ports: [{port: 5432}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  selector: {matchLabels: {tier: db}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {storageClassName: standard, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
  template:
    metadata: {labels: {tier: db}}
    spec:
      securityContext: {fsGroup: 999}
      terminationGracePeriodSeconds: 5
      containers:
        - name: postgres
          image: postgres:sandbox
          env: [{name: PGDATA, value: /data/pg}, {name: PGHOST, value: /tmp}]
          envFrom: [{secretRef: {name: db}}]
          command:
            - sh
            - -ec
            - |
              if [ ! -e $PGDATA/PG_VERSION ]; then
                echo $password > /tmp/password
                initdb --no-sync --auth=trust --wal-segsize=1 --pwfile=/tmp/password
                echo host all all all password >> $PGDATA/pg_hba.conf
              fi
              chmod 700 $PGDATA
              exec postgres -h '*' -k /tmp -c shared_buffers=16MB
          volumeMounts: [{name: data, mountPath: /data}]
          readinessProbe: {exec: {command: [psql, -c, select]}, periodSeconds: 2, timeoutSeconds: 10}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: client}
spec:
  selector: {matchLabels: {tier: client}}
  template:
    metadata:
      labels: {tier: client}
      annotations: {revision: "{{ .Release.Revision }}"}
    spec:
      terminationGracePeriodSeconds: 1
      volumes: [{name: ledger, hostPath: {path: /run/node/sandbox/ledger}}]
      containers:
        - name: client
          image: postgres:sandbox
          env:
            - {name: PGCONNECT_TIMEOUT, value: "2"}
            - {name: PGPASSWORD, valueFrom: {secretKeyRef: {name: db, key: password}}}
          command:
            - sh
            - -c
            - |
              while sleep 0.3; do
                read row < /proc/sys/kernel/random/uuid
                psql -h db -qc "insert into orders values ('$row')" && echo $row >> /ledger/acme
              done
          volumeMounts: [{name: ledger, mountPath: /ledger}]
