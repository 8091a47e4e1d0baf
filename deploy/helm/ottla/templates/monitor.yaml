{{- if ne .Values.metrics.monitor "None" }}
{{- $isForPods := eq .Values.metrics.monitor "PodMonitor" }}
apiVersion: monitoring.coreos.com/v1
kind: {{ .Values.metrics.monitor }}
metadata:
  name: {{ include "ottla.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- merge (include "ottla.labels" . | fromYaml) .Values.metrics.labels | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "ottla.releaseLabels" . | nindent 6 }}
      app.kubernetes.io/component: {{ $isForPods | ternary "broker" "headless" }}
  {{ $isForPods | ternary "podMetricsEndpoints" "endpoints" }}:
    - port: {{ $isForPods | ternary "http" "tcp-http" }}
      path: /metrics
      interval: {{ .Values.metrics.interval }}
      # The alert rules and the dashboard need one job for each cluster. A pod's address changes.
      relabelings:
        - action: replace
          targetLabel: job
          replacement: {{ .Release.Namespace }}/{{ include "ottla.name" . }}
        - action: replace
          targetLabel: instance
          sourceLabels: [__meta_kubernetes_pod_name]
      {{- if include "ottla.hasMetricsUser" . }}
      scheme: https
      tlsConfig:
        serverName: {{ include "ottla.name" . }}-0.{{ include "ottla.podDomain" . }}
        ca:
          secret: { name: {{ include "ottla.tlsSecret" . | quote }}, key: ca.crt }
      basicAuth:
        username: { name: {{ include "ottla.name" . }}-metrics, key: username }
        password: { name: {{ include "ottla.authSecret" . | quote }}, key: metrics-password }
      {{- end }}
{{- if include "ottla.hasMetricsUser" . }}
---
# The Prometheus Operator reads the user's name only from a secret.
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "ottla.name" . }}-metrics
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
data:
  username: {{ b64enc "metrics" }}
{{- end }}
{{- end }}
