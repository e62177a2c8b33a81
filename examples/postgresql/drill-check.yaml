# A drill check for PostgreSQL. It starts a server on the restored volume, reads every table, and
# compares every index with its table. Change the image, the PVC and PGDATA to those of your database:
#
#   kubectl patch site acme --type=merge --patch-file examples/postgresql/drill-check.yaml
spec:
  hooks:
    drillChecks:
      - name: postgresql
        timeoutSeconds: 1800
        template:
          spec:
            template:
              spec:
                restartPolicy: Never
                securityContext: {runAsUser: 999}
                volumes:
                  - name: data
                    persistentVolumeClaim: {claimName: data-db-0}
                containers:
                  - name: check
                    image: postgres:17
                    env:
                      - {name: PGDATA, value: /data/pg}
                      - {name: PGHOST, value: /tmp}
                    volumeMounts:
                      - {name: data, mountPath: /data}
                    command:
                      - sh
                      - -ec
                      - |
                        # The copy is of a running server, so it has that server's lock file.
                        rm -f "$PGDATA/postmaster.pid"
                        chmod 700 "$PGDATA"
                        echo 'local all all trust' > /tmp/hba.conf
                        pg_ctl start --timeout=1500 -o "-h '' -k /tmp -c hba_file=/tmp/hba.conf -c archive_mode=off"
                        pg_amcheck --all --install-missing --heapallindexed --parent-check
                        # Add a query that only your complete data can answer.
                        pg_dumpall > /dev/null
                        pg_ctl stop
