{{/*
The configuration files. They do not set process.roles, so the nodes keep Ottla's own defaults and form their
cluster with --join (docs/design/membership.md#forming-a-cluster).
*/}}

{{/* The configs that the chart derives from its values, as YAML. They are the same on all pods. */}}
{{- define "ottla.chartConfigs" -}}
{{- $node := include "ottla.nodeProtocol" . -}}
{{- $clients := .Values.external.enabled | ternary (list "client" "external") (list "client") -}}
# The root of a volume may contain lost+found, which is not a partition.
log.dirs: /var/lib/ottla/data
listeners: CLIENT://:9092,CONTROLLER://:9093,INTERNAL://:9094
  {{- if .Values.external.enabled }},EXTERNAL://:9095{{ end }}
listener.security.protocol.map: CONTROLLER:{{ $node }},INTERNAL:{{ $node }}
  {{- range $clients }},{{ upper . }}:{{ include "ottla.clientProtocol" $ }}{{ end }}
controller.listener.names: CONTROLLER
inter.broker.listener.name: INTERNAL
ottla.http.listener: ":9404"
config.providers: env,file,dir
config.providers.env.class: org.apache.kafka.common.config.provider.EnvVarConfigProvider
config.providers.file.class: org.apache.kafka.common.config.provider.FileConfigProvider
config.providers.dir.class: org.apache.kafka.common.config.provider.DirectoryConfigProvider
{{- if .Values.rack.enabled }}
broker.rack: ${env:NODE_ZONE}
{{- end }}
{{- if .Values.tls.enabled }}
ssl.keystore.type: PEM
ssl.keystore.location: /etc/ottla/tls
ssl.truststore.type: PEM
ssl.truststore.location: /etc/ottla/tls/ca.crt
# No ACL depends on the nodes' certificate, and its names change with the external hosts.
ssl.allow.dn.changes: true
ssl.allow.san.changes: true
{{- if .Values.tls.externalSecretName }}
listener.name.external.ssl.keystore.location: /etc/ottla/external-tls
{{- end }}
{{- end }}
{{- if .Values.auth.enabled }}
{{- $isScram := eq .Values.auth.method "scram" }}
authorizer.class.name: org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users: {{ concat (list "User:ottla-node") (ternary (list "User:admin") list $isScram)
  .Values.auth.superUsers | join ";" | quote }}
ottla.http.metrics.login.required: {{ not .Values.metrics.public }}
# SCRAM credentials are in the metadata log, which a new node can only fetch after its login.
sasl.mechanism.inter.broker.protocol: PLAIN
sasl.mechanism.controller.protocol: PLAIN
{{- range list "controller" "internal" }}
listener.name.{{ . }}.sasl.enabled.mechanisms: PLAIN
listener.name.{{ . }}.plain.sasl.jaas.config: >-
  org.apache.kafka.common.security.plain.PlainLoginModule required username="ottla-node"
  password="${env:OTTLA_SASL_PASSWORD}" user_ottla-node="${env:OTTLA_SASL_PASSWORD}";
{{- end }}
{{- range $listener := $clients }}
{{- if $isScram }}
listener.name.{{ $listener }}.sasl.enabled.mechanisms: SCRAM-SHA-512,SCRAM-SHA-256
{{- range list "scram-sha-512" "scram-sha-256" }}
listener.name.{{ $listener }}.{{ . }}.sasl.jaas.config: >-
  org.apache.kafka.common.security.scram.ScramLoginModule required;
{{- end }}
{{- else }}
listener.name.{{ $listener }}.ssl.client.auth: required
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* The configs of one pod, as YAML. Takes (list ROOT ORDINAL). */}}
{{- define "ottla.podConfigs" -}}
{{- $root := first . -}}
{{- $host := printf "%s-%d.%s" (include "ottla.name" $root) (last .) (include "ottla.podDomain" $root) -}}
node.id: {{ last . }}
advertised.listeners: CLIENT://{{ $host }}:9092,CONTROLLER://{{ $host }}:9093,INTERNAL://{{ $host }}:9094
  {{- if $root.Values.external.enabled -}}
  {{- /* An IPv6 address needs the brackets, and an IPv4 address may have them. */ -}}
  {{- $external := include "ottla.externalHost" . | default "[${env:NODE_IP}]" -}}
  ,EXTERNAL://{{ $external }}:{{ include "ottla.externalPort" . }}
  {{- end }}
{{- if ge (last .) 3 }}
# The voters are the seeds, in whatever order the pods start.
controller.quorum.auto.join.enable: false
{{- end }}
{{- end }}

{{/* Converts a map to the lines of a properties file. JSON prints large numbers without an exponent. */}}
{{- define "ottla.properties" -}}
{{- range $key, $value := . }}
{{- if kindIs "slice" $value }}{{ $value = join "," $value }}{{ end }}
{{- if kindIs "string" $value }}
{{ $key }}={{ $value | replace "\\" "\\\\" | replace "\n" "\\n" }}
{{- else if not (kindIs "invalid" $value) }}
{{ $key }}={{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{/* The server.properties of one pod. Takes (list ROOT ORDINAL). */}}
{{- define "ottla.serverProperties" -}}
{{- include "ottla.podConfigs" . | fromYaml | include "ottla.properties" | trim }}
{{- include "ottla.chartConfigs" (first .) | fromYaml | include "ottla.properties" }}
{{- include "ottla.properties" (first .).Values.config }}
{{- end }}

{{/* The file with which `ottla` commands in the pods connect. The login comes from the environment. */}}
{{- define "ottla.clientProperties" -}}
bootstrap.servers={{ include "ottla.seeds" . }}
security.protocol={{ include "ottla.nodeProtocol" . }}
{{- if .Values.auth.enabled }}
sasl.mechanism=PLAIN
{{- end }}
{{- if .Values.tls.enabled }}
ssl.truststore.type=PEM
ssl.truststore.location=/etc/ottla/tls/ca.crt
{{- end }}
{{- end }}

{{/*
The checksum that restarts the pods when their configuration changes. The file of the first pod stands for all
of them, so that adding a pod restarts no other; only a list of hosts can change the files independently.
*/}}
{{- define "ottla.configChecksum" -}}
{{ print (include "ottla.serverProperties" (list . 0)) .Values.external.hosts | sha256sum }}
{{- end }}
