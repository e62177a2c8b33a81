# One StatefulSet for each role. They share the headless Service and the password.
{{- $program := get .Values .Values.program }}
{{- $old := lookup "v1" "Secret" .Release.Namespace "db" }}
{{- $password := dig "data" "password" (randAlphaNum 12 | b64enc) $old }}
apiVersion: v1
kind: Secret
metadata: {name: db, labels: {app: db}}
data:
  password: {{ quote $password }}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: db, labels: {app: db}}
data:
  start.sh: {{ .Files.Get (printf "start/%s.sh" .Values.program) | quote }}
---
apiVersion: v1
kind: Service
metadata: {name: db-headless, labels: {app: db}}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: db}
  ports:
    - port: {{ $program.port }}
{{- range $role, $replicas := $program.replicas }}
{{- $labels := dict "app" "db" "role" $role | toJson }}
---
apiVersion: v1
kind: Service
metadata: {name: db-{{ $role }}, labels: {app: db}}
spec:
  selector: {{ $labels }}
  ports:
    - port: {{ $program.port }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: db-{{ $role }}, labels: {app: db}}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ $labels }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db-{{ $role }}, labels: {app: db}}
spec:
  replicas: {{ $replicas }}
  serviceName: db-headless
  podManagementPolicy: {{ $program.podManagementPolicy }}
  selector:
    matchLabels: {{ $labels }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
  template:
    metadata:
      labels: {{ $labels }}
      annotations:
        checksum/secret: {{ sha256sum $password | quote }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 3
      securityContext: {runAsNonRoot: true, runAsUser: 999, runAsGroup: 999, fsGroup: 999}
      volumes: [{name: config, configMap: {name: db}}]
      containers:
        - name: db
          image: {{ $.Values.image }}
          imagePullPolicy: Never
          command: [/bin/bash, /config/start.sh]
          resources: {requests: {cpu: 30m}}
          volumeMounts: [{name: data, mountPath: /data}, {name: config, mountPath: /config}]
          env:
            - {name: PATH, value: "/usr/sbin:/usr/bin:/bin"}
            - {name: DOMAIN, value: db-headless.{{ $.Release.Namespace }}.svc.cluster.local}
            - {name: PASSWORD, valueFrom: {secretKeyRef: {name: db, key: password}}}
          readinessProbe: {{ toJson $program.probe }}
{{- end }}
