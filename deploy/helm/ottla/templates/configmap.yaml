apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "ottla.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
data:
  client.properties: |
    {{- include "ottla.clientProperties" . | nindent 4 }}
  {{- range until (int .Values.replicas) }}
  {{ include "ottla.name" $ }}-{{ . }}.properties: |
    {{- include "ottla.serverProperties" (list $ .) | nindent 4 }}
  {{- end }}
