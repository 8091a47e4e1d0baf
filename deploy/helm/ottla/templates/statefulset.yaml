{{- include "ottla.validate" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "ottla.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
  annotations:
    ottla/node-protocol: {{ include "ottla.nodeProtocol" . }}
spec:
  replicas: {{ int .Values.replicas }}
  serviceName: {{ include "ottla.name" . }}-headless
  # No pod becomes ready before a majority of the voters runs, so they must not wait for each other.
  podManagementPolicy: Parallel
  minReadySeconds: {{ int .Values.minReadySeconds }}
  updateStrategy:
    type: {{ .Values.updateStrategy }}
  selector:
    matchLabels: {{- include "ottla.brokerLabels" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- merge (include "ottla.brokerLabels" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      annotations:
        checksum/config: {{ include "ottla.configChecksum" . | quote }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      {{- include "ottla.podSettings" . | nindent 6 }}
      terminationGracePeriodSeconds: {{ int .Values.terminationGracePeriodSeconds }}
      {{- $selector := dict "matchLabels" (include "ottla.brokerLabels" . | fromYaml) }}
      {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector }}
      {{- $rules := dict
        "required" (list $term)
        "preferred" (list (dict "weight" 100 "podAffinityTerm" $term)) }}
      {{- $affinity := deepCopy .Values.affinity }}
      {{- with get $rules .Values.podAntiAffinity }}
      {{- $key := print $.Values.podAntiAffinity "DuringSchedulingIgnoredDuringExecution" }}
      {{- $affinity = merge $affinity (dict "podAntiAffinity" (dict $key .)) }}
      {{- end }}
      {{- with $affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
      topologySpreadConstraints:
        {{- range .Values.topologySpreadConstraints }}
        - {{ set (deepCopy .) "labelSelector" (.labelSelector | default $selector) | toJson }}
        {{- else }}
        # DoNotSchedule also excludes nodes without the label, on which a broker would have no rack.
        - topologyKey: {{ .Values.rack.label }}
          maxSkew: 1
          whenUnsatisfiable: {{ .Values.rack.enabled | ternary "DoNotSchedule" "ScheduleAnyway" }}
          labelSelector: {{- toYaml $selector | nindent 12 }}
        {{- end }}
      containers:
        - name: ottla
          {{- include "ottla.containerSettings" . | nindent 10 }}
          args:
            - serve
            - --config=/etc/ottla/config/$(POD_NAME).properties
            - --join={{ include "ottla.seeds" . }}
            - --log-level={{ .Values.log.level }}
            - --log-format={{ .Values.log.format }}
            {{- range .Values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: NODE_IP
              valueFrom: { fieldRef: { fieldPath: status.hostIP } }
            {{- if .Values.rack.enabled }}
            - name: NODE_ZONE
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['{{ .Values.rack.label }}']" } }
            {{- end }}
            {{- include "ottla.commandEnv" . | nindent 12 }}
            {{- with .Values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          {{- with .Values.extraEnvFrom }}
          envFrom: {{- toYaml . | nindent 12 }}
          {{- end }}
          ports:
            - { name: client, containerPort: 9092 }
            - { name: controller, containerPort: 9093 }
            - { name: internal, containerPort: 9094 }
            {{- if .Values.external.enabled }}
            - { name: external, containerPort: 9095 }
            {{- end }}
            - { name: http, containerPort: 9404 }
          startupProbe:
            httpGet: { path: /livez, port: http }
            {{- toYaml .Values.startupProbe | nindent 12 }}
          livenessProbe:
            httpGet: { path: /livez, port: http }
            {{- toYaml .Values.livenessProbe | nindent 12 }}
          # A rolling update and the disruption budget wait until a restarted pod is back in its ISRs.
          readinessProbe:
            httpGet: { path: /in-sync, port: http }
            {{- toYaml .Values.readinessProbe | nindent 12 }}
          {{- if and (gt (int .Values.replicas) 1) .Values.safeToStopTimeoutSeconds }}
          # A rolling update does not check the pods that it has not reached yet, and one of them may be down.
          lifecycle:
            preStop:
              exec:
                command: [ottla, health, --safe-to-stop, --wait={{ int .Values.safeToStopTimeoutSeconds }}]
          {{- end }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/ottla }
            {{- include "ottla.commandMounts" . | nindent 12 }}
            {{- if .Values.tls.externalSecretName }}
            - { name: external-tls, mountPath: /etc/ottla/external-tls, readOnly: true }
            {{- end }}
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - name: config
          configMap: { name: {{ include "ottla.name" . }} }
        {{- if .Values.tls.enabled }}
        - name: tls
          secret: { secretName: {{ include "ottla.tlsSecret" . | quote }}, defaultMode: 288 } # 0440
        {{- end }}
        {{- with .Values.tls.externalSecretName }}
        - name: external-tls
          secret: { secretName: {{ quote . }}, defaultMode: 288 }
        {{- end }}
        {{- if not .Values.persistence.enabled }}
        - name: data
          emptyDir: { sizeLimit: {{ .Values.persistence.size }} }
        {{- end }}
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
  {{- if .Values.persistence.enabled }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        {{- with .Values.persistence.annotations }}
        annotations: {{- toYaml . | nindent 10 }}
        {{- end }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ .Values.persistence.size }} }
  {{- end }}
