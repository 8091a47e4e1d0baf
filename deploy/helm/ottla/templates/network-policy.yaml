{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "ottla.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "ottla.brokerLabels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{- include "ottla.releaseLabels" . | nindent 14 }}
    - ports: [{ port: 9092 }]
      {{- with .Values.networkPolicy.clients }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
    - ports: [{ port: 9404 }]
      {{- with (.Values.networkPolicy.http | default .Values.networkPolicy.clients) }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- if .Values.external.enabled }}
    - ports: [{ port: 9095 }]
    {{- end }}
{{- end }}
