{{/* The rules that values.schema.json cannot state with a useful message. */}}

{{- define "ottla.validate" -}}
{{- include "ottla.validateCluster" . }}
{{- include "ottla.validateSecurity" . }}
{{- if .Values.external.enabled }}{{ include "ottla.validateExternal" . }}{{ end }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "ottla.name" .) }}
  {{- include "ottla.validateUpgrade" (list $ .) }}
{{- end }}
{{- end }}

{{- define "ottla.validateCluster" -}}
{{- if eq (int .Values.replicas) 2 }}
  {{- fail "replicas must be 1, or at least 3: a quorum of two stops whenever either pod does" }}
{{- end }}
{{- if lt (sub .Values.terminationGracePeriodSeconds .Values.safeToStopTimeoutSeconds) 30 }}
  {{- fail "terminationGracePeriodSeconds must exceed safeToStopTimeoutSeconds by at least 30" }}
{{- end }}
{{- range .Values.drainedBrokers }}
  {{- if lt (int .) (int $.Values.replicas) }}
    {{- fail (printf "drainedBrokers lists broker %d, which `replicas` includes: remove it" (int .)) }}
  {{- end }}
{{- end }}
{{- $derived := keys (include "ottla.chartConfigs" . | fromYaml) }}
{{- $identity := list "node.id" "broker.id" "process.roles" "advertised.listeners" "log.dir"
  "metadata.log.dir" "controller.quorum.voters" "controller.quorum.bootstrap.servers"
  "controller.quorum.auto.join.enable" }}
{{- range $key := keys .Values.config }}
  {{- if has $key (concat $derived $identity) }}
    {{- fail (printf "config must not contain %s: the chart derives it from its other values" $key) }}
  {{- end }}
{{- end }}
{{- if and .Values.rack.enabled (not .Values.rack.labelIsCopied) }}
  {{- $isStandard := regexMatch `^topology\.kubernetes\.io/(zone|region)$` .Values.rack.label }}
  {{- if not (and $isStandard (semverCompare ">=1.35.0-0" .Capabilities.KubeVersion.Version)) }}
    {{- fail (printf "rack.enabled needs the label %s on the pod, which Kubernetes %s does not copy. %s"
      .Values.rack.label .Capabilities.KubeVersion.Version
      "Set rack.labelIsCopied if the feature gate PodTopologyLabelsAdmission or a webhook copies it") }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "ottla.validateSecurity" -}}
{{- $tls := .Values.tls }}
{{- $auth := .Values.auth }}
{{- if and $tls.enabled (eq (empty $tls.secretName) (empty $tls.issuerRef)) }}
  {{- fail "tls.enabled needs exactly one of tls.secretName and tls.issuerRef" }}
{{- end }}
{{- if and (not $tls.enabled) (or $tls.secretName $tls.issuerRef $tls.externalSecretName) }}
  {{- fail "tls.secretName, tls.issuerRef and tls.externalSecretName need tls.enabled" }}
{{- end }}
{{- if and $tls.externalSecretName (not .Values.external.enabled) }}
  {{- fail "tls.externalSecretName needs external.enabled" }}
{{- end }}
{{- $hasCertificates := eq $auth.method "certificate" }}
{{- $hasSettings := or $auth.users $auth.acls $auth.superUsers $auth.secretName $hasCertificates }}
{{- if and $hasSettings (not $auth.enabled) }}
  {{- fail "the other values of auth need auth.enabled" }}
{{- end }}
{{- if and $hasCertificates (not $tls.enabled) }}
  {{- fail "auth.method=certificate needs tls.enabled" }}
{{- end }}
{{- if and $hasCertificates $auth.users }}
  {{- fail "auth.users needs auth.method=scram" }}
{{- end }}
{{- $names := list "ottla-node" "admin" "metrics" }}
{{- range $auth.users }}
  {{- if has .name $names }}
    {{- fail (printf "auth.users: the name %s is reserved, or is listed twice" .name) }}
  {{- end }}
  {{- $names = append $names .name }}
{{- end }}
{{- range $index, $acl := $auth.acls }}
  {{- if not (and (or .producer .consumer .operations) (or .topics .groups .transactionalIds .cluster)) }}
    {{- fail (printf "auth.acls[%d] needs producer, consumer or operations, and a resource" $index) }}
  {{- end }}
{{- end }}
{{- if and (include "ottla.hasMetricsUser" .) (or $hasCertificates (not $tls.enabled)) }}
  {{- fail "metrics.monitor can only log in with tls.enabled and auth.method=scram; or set metrics.public" }}
{{- end }}
{{- end }}

{{- define "ottla.validateExternal" -}}
{{- $external := .Values.external }}
{{- $hasNames := or $external.hosts $external.domain }}
{{- if not (or .Values.auth.enabled $external.allowUnauthenticated) }}
  {{- fail "external.enabled needs auth.enabled, or external.allowUnauthenticated" }}
{{- end }}
{{- if and $external.hosts $external.domain }}
  {{- fail "set only one of external.hosts and external.domain" }}
{{- end }}
{{- if and $external.hosts (lt (len $external.hosts) (int .Values.replicas)) }}
  {{- fail (printf "external.hosts needs an entry for each of the %d pods" (int .Values.replicas)) }}
{{- end }}
{{- if eq $external.type "LoadBalancer" }}
  {{- if not $hasNames }}
    {{- fail "external.type=LoadBalancer needs external.domain or external.hosts to advertise" }}
  {{- end }}
  {{- if and $external.hosts (ne (len (uniq $external.hosts)) (len $external.hosts)) }}
    {{- fail "external.hosts must name a different load balancer for each pod" }}
  {{- end }}
{{- else if or $external.loadBalancerSourceRanges $external.loadBalancerClass }}
  {{- fail "external.loadBalancerSourceRanges and loadBalancerClass need external.type=LoadBalancer" }}
{{- end }}
{{- if and .Values.tls.issuerRef (not $hasNames) (not .Values.tls.externalSecretName) }}
  {{- fail "tls.issuerRef needs external.domain or external.hosts: the certificate cannot name every node" }}
{{- end }}
{{- end }}

{{/* Rejects changes that a running cluster does not survive. Takes (list ROOT STATEFULSET). */}}
{{- define "ottla.validateUpgrade" -}}
{{- $root := first . }}
{{- $running := last . }}
{{- $replicas := int $root.Values.replicas }}
{{- if and (lt $replicas 3) (gt (int $running.spec.replicas) $replicas) }}
  {{- fail "replicas cannot be lowered below 3: the remaining pod would have no majority of the voters" }}
{{- end }}
{{- range untilStep $replicas (int $running.spec.replicas) 1 }}
  {{- if not (has (toString .) (toStrings $root.Values.drainedBrokers)) }}
    {{- fail (printf "this removes broker %d: run `ottla cluster drain %d`, then add it to drainedBrokers"
      . .) }}
  {{- end }}
{{- end }}
{{- $protocol := include "ottla.nodeProtocol" $root }}
{{- $previous := dig "metadata" "annotations" "ottla/node-protocol" $protocol $running }}
{{- if ne $previous $protocol }}
  {{- fail (printf "pods with %s cannot connect to pods with %s. %s `kubectl delete statefulset %s %s`, %s"
    $protocol $previous "Stop all of them with" $running.metadata.name "--cascade=foreground"
    "which keeps the volumes, and upgrade again") }}
{{- end }}
{{- end }}
