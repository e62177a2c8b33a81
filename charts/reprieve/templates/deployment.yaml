{{- include "reprieve.check" . -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "reprieve.metadata" . | nindent 2 }}
spec:
  {{- if (.Values.store.pvc).enabled }}
  # Only one node can mount the PVC.
  replicas: {{ min 1 .Values.replicaCount }}
  strategy:
    rollingUpdate: {maxSurge: 0, maxUnavailable: 1}
  {{- else }}
  replicas: {{ .Values.replicaCount }}
  {{- end }}
  selector:
    matchLabels:
      {{- include "reprieve.selector" . | nindent 6 }}
  template:
    metadata:
      annotations:
        # Restarts the Pods when the settings change.
        reprieve.dev/settings: {{ include "reprieve.settings" . | replace "\r" "" | sha256sum }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      labels:
        {{- include "reprieve.selector" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: reprieve
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      # The operator exits within 5 s of SIGTERM.
      terminationGracePeriodSeconds: 10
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
      {{- with .Values.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      topologySpreadConstraints:
        {{- with .Values.topologySpreadConstraints }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "reprieve.selector" . | nindent 14 }}
        {{- end }}
      containers:
        - name: reprieve
          image: {{ include "reprieve.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - run
            {{- with .Values.extraArgs }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          envFrom:
            - configMapRef:
                name: reprieve
            - secretRef:
                name: {{ .Values.store.secretName }}
                optional: true
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            # Without a fixed threshold, glibc keeps freed large blocks in the arena of each thread.
            - name: MALLOC_MMAP_THRESHOLD_
              value: "1048576"
            - name: REPRIEVE_CREDENTIALS_DIR
              value: /etc/reprieve/store
            {{- if and .Values.drill.enabled (not (.Capabilities.APIVersions.Has "reprieve.dev/v1alpha1/RestoreDrill")) }}
            - name: REPRIEVE_INITIAL_DRILL
              value: {{ include "reprieve.initialDrill" . | quote }}
            {{- end }}
            {{- with (.Values.policy).spec }}
            - name: REPRIEVE_INITIAL_POLICY
              value: {{ dict "metadata" (dict "name" "default") "spec" (mergeOverwrite (dict "environment" "Production") (deepCopy .)) | toJson | quote }}
            {{- end }}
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
            - name: metrics
              containerPort: 8080
          # The operator opens the store before it serves probes, and the store may be slow.
          startupProbe:
            httpGet:
              path: /livez
              port: metrics
            periodSeconds: 2
            failureThreshold: 60
          livenessProbe:
            httpGet:
              path: /livez
              port: metrics
          readinessProbe:
            httpGet:
              path: /readyz
              port: metrics
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            {{- toYaml .Values.securityContext | nindent 12 }}
          volumeMounts:
            - name: store-credentials
              mountPath: /etc/reprieve/store
              readOnly: true
            - name: keys
              mountPath: /etc/reprieve/keys
              readOnly: true
            {{- if (.Values.store.pvc).enabled }}
            - name: trial-store
              mountPath: /var/lib/reprieve/trial-store
            {{- end }}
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
            secretName: {{ .Values.store.secretName }}
            optional: true
        - name: keys
          secret:
            secretName: {{ .Values.keys.secretName }}
            optional: true
        {{- if (.Values.store.pvc).enabled }}
        - name: trial-store
          persistentVolumeClaim:
            claimName: reprieve-store
        {{- end }}
        {{- if .Values.caConfigMap }}
        {{- include "reprieve.ca.volume" . | nindent 8 }}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
