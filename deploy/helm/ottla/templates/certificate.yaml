{{- if .Values.tls.issuerRef }}
{{- $name := include "ottla.name" . }}
{{- $service := printf "%s.%s" $name .Release.Namespace }}
{{- $hosts := list (printf "*.%s" (include "ottla.podDomain" .)) (include "ottla.serviceHost" .)
  (printf "%s.svc" $service) $service $name }}
{{- $addresses := list }}
{{- if and .Values.external.enabled (not .Values.tls.externalSecretName) }}
{{- range until (int .Values.replicas) }}
{{- $host := include "ottla.externalHost" (list $ .) }}
{{- if regexMatch "^([0-9.]+|\\[.*\\])$" $host }}{{ $addresses = append $addresses (trimAll "[]" $host) }}
{{- else }}{{ $hosts = append $hosts $host }}
{{- end }}
{{- end }}
{{- end }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
spec:
  secretName: {{ include "ottla.tlsSecret" . }}
  issuerRef: {{- toYaml .Values.tls.issuerRef | nindent 4 }}
  commonName: {{ $name }}
  usages: [digital signature, key encipherment, server auth]
  dnsNames: {{- uniq $hosts | toYaml | nindent 4 }}
  {{- with $addresses }}
  ipAddresses: {{- uniq . | toYaml | nindent 4 }}
  {{- end }}
{{- end }}
