# The shop serves its plan and the checksum of its orders, but only with the right password and database.
{{- $existing := lookup "v1" "Secret" .Release.Namespace "password" }}
apiVersion: v1
kind: Secret
metadata: {name: password}
data:
  PASSWORD: {{ dig "data" "PASSWORD" (randAlphaNum 16 | b64enc) $existing | quote }}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: shop}
data:
  DB_HOST: {{ .Values.dbHost }}
  PLAN: {{ .Values.plan }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ .Values.claimName }}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Mi}}}
---
apiVersion: v1
kind: Service
metadata: {name: shop}
spec: {selector: {app: shop}, ports: [{port: 8080}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: shop}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: shop, track: stable}}
  template:
    metadata:
      labels: {app: shop, track: stable}
      annotations:
        checksum/config: {{ print .Values.plan .Values.dbHost | sha256sum | trunc 12 | quote }}
    spec:
      terminationGracePeriodSeconds: 1
      securityContext: {fsGroup: 999}
      volumes: [{name: files, persistentVolumeClaim: {claimName: {{ .Values.claimName }} } }]
      containers:
        - name: web
          image: postgres:sandbox
          envFrom: [{secretRef: {name: password}}, {configMapRef: {name: shop}}]
          volumeMounts: [{name: files, mountPath: /files}]
          readinessProbe: {httpGet: {path: /index.html, port: 8080}, periodSeconds: 3, timeoutSeconds: 10}
          command:
            - sh
            - -c
            - |
              cd /files
              if [ ! -e key ]; then head -c 50000 /dev/urandom > orders; echo "$PASSWORD" > key; fi
              if [ -e orders ] && [ "$(cat key) $DB_HOST" = "$PASSWORD db.production" ]; then
                echo "$PLAN $(md5sum orders)" > /tmp/index.html
              fi
              exec httpd -f -p 8080 -h /tmp
