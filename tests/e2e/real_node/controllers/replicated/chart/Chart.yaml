# A replicated database with a generated password, laid out like the common public charts.
apiVersion: v2
name: db
version: 1.0.0
