# Hooks that store a dump of an external PostgreSQL database with every backup, and load it again.
# The Secret `database` has PGHOST, PGUSER, PGPASSWORD and PGDATABASE.
#
#   kubectl patch site acme --type=merge --patch-file examples/postgresql/dump.yaml
spec:
  hooks:
    beforeBackup:
      - name: dump
        dump: shop.sql
        template:
          spec:
            template:
              spec:
                restartPolicy: Never
                containers:
                  - name: dump
                    image: postgres:17
                    envFrom: [{secretRef: {name: database}}]
                    # Plain SQL deduplicates well, and restic compresses it.
                    command: [pg_dump, --clean, --if-exists]
    # This hook runs only with `kubectl reprieve restore --load-dumps`.
    afterRestore:
      - name: load
        dump: shop.sql
        template:
          spec:
            template:
              spec:
                restartPolicy: Never
                containers:
                  - name: load
                    image: postgres:17
                    envFrom: [{secretRef: {name: database}}]
                    command: [psql, --single-transaction, --set=ON_ERROR_STOP=1, "--file=$(REPRIEVE_DUMP)"]
