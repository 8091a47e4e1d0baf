{{/* The parts that the pods of the brokers and of the job share. */}}

{{- define "ottla.podSettings" -}}
# The variables of a service named `kafka` or `ottla` would look like configs.
enableServiceLinks: false
automountServiceAccountToken: false
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with .Values.serviceAccountName }}
serviceAccountName: {{ quote . }}
{{- end }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- define "ottla.containerSettings" -}}
image: {{ include "ottla.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext: {{- toYaml .Values.securityContext | nindent 2 }}
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{/* The variables with which `ottla` commands connect to the cluster as a super user. */}}
{{- define "ottla.commandEnv" -}}
- name: OTTLA_COMMAND_CONFIG
  value: /etc/ottla/config/client.properties
{{- if .Values.auth.enabled }}
- name: OTTLA_SASL_USER
  value: ottla-node
- name: OTTLA_SASL_PASSWORD
  valueFrom:
    secretKeyRef: { name: {{ include "ottla.authSecret" . | quote }}, key: node-password }
{{- end }}
{{- end }}

{{/* Whole volumes are mounted, because Kubernetes does not update a file that is mounted with subPath. */}}
{{- define "ottla.commandMounts" -}}
- { name: config, mountPath: /etc/ottla/config, readOnly: true }
{{- if .Values.tls.enabled }}
- { name: tls, mountPath: /etc/ottla/tls, readOnly: true }
{{- end }}
{{- end }}
