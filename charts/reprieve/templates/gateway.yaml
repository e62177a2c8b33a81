{{- if and (include "reprieve.hasData" .) .Values.data.gateway }}
{{- $gateway := .Values.data.gateway }}
{{- $isAuto := eq (toString $gateway.replicaCount) "auto" }}
{{- $minimum := $gateway.minReplicas | default 2 }}
{{- $scales := and $isAuto (.Capabilities.APIVersions.Has "metrics.k8s.io/v1beta1") }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: reprieve-gateway
  namespace: {{ .Release.Namespace }}
  {{- with $gateway.serviceAccountAnnotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
# The gateway does not use the Kubernetes API.
automountServiceAccountToken: false
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: reprieve-gateway
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "reprieve.gateway.selector" . | nindent 4 }}
spec:
  {{- if not $scales }}
  replicas: {{ ternary $minimum $gateway.replicaCount $isAuto }}
  {{- end }}
  selector:
    matchLabels:
      {{- include "reprieve.gateway.selector" . | nindent 6 }}
  template:
    metadata:
      annotations:
        # Restarts the Pods when the settings change.
        reprieve.dev/settings: {{ include "reprieve.settings" . | replace "\r" "" | sha256sum }}
      labels:
        {{- include "reprieve.gateway.selector" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: reprieve-gateway
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        {{- include "reprieve.podSecurityContext" . | nindent 8 }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      nodeSelector:
        {{- merge (dict "kubernetes.io/os" "linux") (.Values.nodeSelector | default dict) | toYaml | nindent 8 }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      # A spread constraint would ignore every node that has no zone.
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels:
                    {{- include "reprieve.gateway.selector" . | nindent 20 }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "reprieve.gateway.selector" . | nindent 14 }}
      containers:
        - name: gateway
          image: {{ include "reprieve.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [gateway]
          envFrom:
            - configMapRef:
                name: reprieve
            - secretRef:
                name: {{ $gateway.secretName | default .Values.store.secretName }}
                optional: {{ not $gateway.secretName }}
          env:
            # Without a fixed threshold, glibc keeps freed large blocks in the arena of each thread.
            - name: MALLOC_MMAP_THRESHOLD_
              value: "1048576"
            - name: REPRIEVE_CREDENTIALS_DIR
              value: /etc/reprieve/store
            {{- if .Values.caConfigMap }}
            {{- include "reprieve.ca.env" . | nindent 12 }}
            {{- end }}
            {{- with .Values.store.region }}
            - name: AWS_REGION
              value: {{ . | quote }}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - name: http
              containerPort: 8080
          livenessProbe:
            httpGet:
              path: /livez
              port: http
            timeoutSeconds: 10
          readinessProbe:
            httpGet:
              path: /livez
              port: http
            periodSeconds: 2
            timeoutSeconds: 10
          resources:
            {{- toYaml $gateway.resources | nindent 12 }}
          securityContext:
            {{- toYaml .Values.securityContext | nindent 12 }}
          volumeMounts:
            - name: store-credentials
              mountPath: /etc/reprieve/store
              readOnly: true
            - name: ticket-key
              mountPath: /etc/reprieve/gateway
              readOnly: true
            {{- if .Values.caConfigMap }}
            {{- include "reprieve.ca.mount" . | nindent 12 }}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        # The kubelet updates these files, so that a new key needs no restart.
        - name: store-credentials
          secret:
            secretName: {{ $gateway.secretName | default .Values.store.secretName }}
            optional: true
        # The operator creates this Secret.
        - name: ticket-key
          secret:
            secretName: reprieve-gateway
        {{- if .Values.caConfigMap }}
        {{- include "reprieve.ca.volume" . | nindent 8 }}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: reprieve-gateway
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "reprieve.gateway.selector" . | nindent 4 }}
spec:
  selector:
    {{- include "reprieve.gateway.selector" . | nindent 4 }}
  ports:
    - name: http
      port: 8080
      targetPort: http
  # Clouds charge for traffic between zones. Kubernetes 1.35 has a new name for this value.
  trafficDistribution: {{ ternary "PreferSameZone" "PreferClose" (semverCompare ">=1.35-0" .Capabilities.KubeVersion.Version) }}
{{- if $scales }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: reprieve-gateway
  namespace: {{ .Release.Namespace }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: reprieve-gateway}
  minReplicas: {{ $minimum }}
  maxReplicas: {{ max $minimum ($gateway.maxReplicas | default 24) }}
  metrics:
    - type: Resource
      resource:
        name: cpu
        target: {type: AverageValue, averageValue: 250m}
{{- end }}
{{- end }}
