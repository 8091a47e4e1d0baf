{{/* The names, labels and addresses of a release. */}}

{{/* The limit leaves space for the suffixes of the services, and for the revision hash of the pods. */}}
{{- define "ottla.name" -}}
{{- $default := contains "ottla" .Release.Name | ternary .Release.Name (printf "%s-ottla" .Release.Name) -}}
{{- .Values.fullnameOverride | default $default | trunc 48 | trimSuffix "-" -}}
{{- end }}

{{/* The labels of all pods of the release, including those of the job. */}}
{{- define "ottla.releaseLabels" -}}
app.kubernetes.io/name: ottla
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "ottla.brokerLabels" -}}
{{ include "ottla.releaseLabels" . }}
app.kubernetes.io/component: broker
{{- end }}

{{/* The labels of resources. Pods lack the versions, so that a new chart alone does not restart them. */}}
{{- define "ottla.labels" -}}
{{ include "ottla.releaseLabels" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end }}

{{- define "ottla.image" -}}
{{- with .Values.image -}}
{{ .repository }}{{ if .digest }}@{{ .digest }}{{ else }}:{{ .tag | default $.Chart.AppVersion }}{{ end }}
{{- end -}}
{{- end }}

{{- define "ottla.serviceHost" -}}
{{ include "ottla.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "ottla.podDomain" -}}
{{ include "ottla.name" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The inter-broker listeners of the voters. More pods do not change the list, so they restart no pod. */}}
{{- define "ottla.seeds" -}}
{{- range $ordinal := until (min 3 .Values.replicas | int) -}}
{{ if $ordinal }},{{ end }}{{ include "ottla.name" $ }}-{{ $ordinal }}.{{ include "ottla.podDomain" $ }}:9094
{{- end -}}
{{- end }}

{{/* The external host of a pod, or nothing if it is the address of its node. Takes (list ROOT ORDINAL). */}}
{{- define "ottla.externalHost" -}}
{{- $root := first . -}}
{{- with $root.Values.external -}}
{{- if .hosts }}{{ index .hosts (last $) }}
{{- else if .domain }}{{ include "ottla.name" $root }}-{{ last $ }}.{{ .domain }}
{{- end -}}
{{- end -}}
{{- end }}

{{/* The external port of a pod. Takes (list ROOT ORDINAL). */}}
{{- define "ottla.externalPort" -}}
{{- with (first .).Values.external -}}
{{ eq .type "NodePort" | ternary (add .firstNodePort (last $)) (int .port) }}
{{- end -}}
{{- end }}

{{- define "ottla.tlsSecret" -}}
{{ .Values.tls.secretName | default (printf "%s-tls" (include "ottla.name" .)) }}
{{- end }}

{{- define "ottla.authSecret" -}}
{{ .Values.auth.secretName | default (printf "%s-auth" (include "ottla.name" .)) }}
{{- end }}

{{/* The security protocol between nodes. They log in with a password even if clients use certificates. */}}
{{- define "ottla.nodeProtocol" -}}
{{ if .Values.auth.enabled }}SASL_{{ end }}{{ .Values.tls.enabled | ternary "SSL" "PLAINTEXT" }}
{{- end }}

{{- define "ottla.clientProtocol" -}}
{{ eq .Values.auth.method "certificate" | ternary "SSL" (include "ottla.nodeProtocol" .) }}
{{- end }}

{{/* Not empty if Prometheus logs in as the user `metrics`. */}}
{{- define "ottla.hasMetricsUser" -}}
{{- with .Values }}{{ if and .auth.enabled (ne .metrics.monitor "None") (not .metrics.public) }}true{{ end }}
{{- end }}
{{- end }}
