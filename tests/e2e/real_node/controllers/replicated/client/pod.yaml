# Writes from outside the Site. It keeps the first password, so a reinstalled database rejects it.
apiVersion: v1
kind: Secret
metadata: {name: client, namespace: default}
data: {PASSWORD: "<password>"}
---
apiVersion: v1
kind: Pod
metadata: {name: client, namespace: default}
spec:
  # A restarted client would repeat its keys.
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  volumes:
    - {name: ledger, hostPath: {path: /run/node/sandbox/ledger}}
    - {name: client, configMap: {name: client}}
  containers:
    - name: client
      image: databases:sandbox
      imagePullPolicy: Never
      command: [/bin/bash, /client/main.sh, write]
      resources: {requests: {cpu: 70m}}
      volumeMounts: [{name: ledger, mountPath: /ledger}, {name: client, mountPath: /client}]
      envFrom: [{secretRef: {name: client}}]
      env:
        - {name: PATH, value: "/usr/bin:/bin"}
        - {name: PROGRAM, value: "<program>"}
        - {name: ZONE, value: acme.svc.cluster.local}
