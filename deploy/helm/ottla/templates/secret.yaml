{{- if and .Values.auth.enabled (not .Values.auth.secretName) }}
{{- $existing := lookup "v1" "Secret" .Release.Namespace (include "ottla.authSecret" .) }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "ottla.authSecret" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
data:
  {{- range list "node-password" "admin-password" "metrics-password" }}
  {{ . }}: {{ dig "data" . (randAlphaNum 32 | b64enc) $existing | quote }}
  {{- end }}
{{- end }}
