{{- if .Values.external.enabled }}
{{- $external := .Values.external }}
{{- range $ordinal := until (int .Values.replicas) }}
{{- $pod := printf "%s-%d" (include "ottla.name" $) $ordinal }}
{{- $port := include "ottla.externalPort" (list $ $ordinal) }}
{{- $annotations := deepCopy $external.annotations }}
{{- if and $external.domain (eq $external.type "LoadBalancer") }}
{{- $host := include "ottla.externalHost" (list $ $ordinal) }}
{{- $annotations = set $annotations "external-dns.alpha.kubernetes.io/hostname" $host }}
{{- end }}
{{- if lt $ordinal (len $external.annotationsPerPod) }}
{{- $annotations = mergeOverwrite $annotations (index $external.annotationsPerPod $ordinal) }}
{{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $pod }}-external
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "ottla.labels" $ | nindent 4 }}
  {{- with $annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $external.type }}
  externalTrafficPolicy: {{ $external.externalTrafficPolicy }}
  # A broker may lead some partitions while it is still catching up on others.
  publishNotReadyAddresses: true
  {{- with $external.loadBalancerClass }}
  loadBalancerClass: {{ quote . }}
  {{- end }}
  {{- with $external.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{- toYaml . | nindent 4 }}
  {{- end }}
  selector:
    {{- include "ottla.brokerLabels" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $pod }}
  ports:
    - name: tcp-external
      port: {{ int $external.port }}
      targetPort: external
      {{- if eq $external.type "NodePort" }}
      nodePort: {{ $port }}
      {{- end }}
{{- end }}
{{- end }}
