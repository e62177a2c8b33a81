plan: basic
dbHost: db.production
claimName: files
