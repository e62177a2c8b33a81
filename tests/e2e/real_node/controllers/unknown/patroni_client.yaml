# Writes from outside the Site, and records each row that the database has acknowledged.
apiVersion: apps/v1
kind: Deployment
metadata: {name: client, namespace: default}
spec:
  selector: {matchLabels: {app: client}}
  template:
    metadata: {labels: {app: client}}
    spec:
      volumes: [{name: ledger, hostPath: {path: /run/node/sandbox/ledger}}]
      containers:
        - name: client
          image: postgres:sandbox
          volumeMounts: [{name: ledger, mountPath: /ledger}]
          env:
            - {name: PGHOST, value: db.acme.svc}
            - {name: PGUSER, value: postgres}
            - {name: PGCONNECT_TIMEOUT, value: "5"}
          command:
            - sh
            - -c
            - |
              insert='create table if not exists orders (id uuid); insert into orders values (gen_random_uuid()) returning id'
              while sleep 1; do
                row=$(psql -qAt 'tcp_user_timeout=5000 keepalives_idle=5' -c "$insert") && echo "$row" >> /ledger/acme
              done
