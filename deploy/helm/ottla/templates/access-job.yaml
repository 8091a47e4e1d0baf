{{- /* The job that applies the users and the ACLs. Each command is a container, and they run in order. */ -}}
{{- $users := .Values.auth.users }}
{{- $acls := .Values.auth.acls }}
{{- $secret := include "ottla.authSecret" . }}
{{- if and .Values.auth.enabled (eq .Values.auth.method "scram") }}
  {{- $users = prepend $users (dict "name" "admin" "secretName" $secret "secretKey" "admin-password") }}
{{- end }}
{{- if include "ottla.hasMetricsUser" . }}
  {{- $users = append $users (dict "name" "metrics" "secretName" $secret "secretKey" "metrics-password") }}
  {{- $acl := dict "principals" (list "metrics") "operations" (list "describe") "cluster" true
    "topics" (list "*") "groups" (list "*") }}
  {{- $acls = append $acls $acl }}
{{- end }}

{{- $url := printf "--url=%s-0.%s:9404" (include "ottla.name" .) (include "ottla.podDomain" .) }}
{{- $steps := list (dict "name" "wait" "args" (list "health" $url "--wait=600")) }}
{{- $apply := list "acl" "apply" (printf "--owner=%s/%s" .Release.Namespace .Release.Name) }}
{{- range $users }}{{ $apply = append $apply (print "--user=" .name) }}{{ end }}
{{- range $acl := $acls }}
  {{- $args := list }}
  {{- range list "producer" "consumer" "cluster" "prefixed" "deny" }}
    {{- if get $acl . }}{{ $args = append $args (print "--" .) }}{{ end }}
  {{- end }}
  {{- $lists := dict "operation" .operations "topic" .topics "group" .groups
    "transactional-id" .transactionalIds "host" .hosts }}
  {{- range $flag, $items := $lists }}
    {{- range $items }}{{ $args = append $args (printf "--%s=%s" $flag .) }}{{ end }}
  {{- end }}
  {{- $args = concat $args (list "--") .principals }}
  {{- $apply = append $apply (print "--acl=" (toJson (toStrings $args))) }}
{{- end }}
{{- /* This step also revokes what an earlier run has listed, so it runs even if the lists are empty. */}}
{{- $steps = append $steps (dict "name" "apply" "args" $apply) }}

{{- range $index, $user := $users }}
  {{- $file := printf "--password-file=/etc/ottla/passwords/%d" $index }}
  {{- $args := list "user" "alter" "--create" $file "--" .name }}
  {{- $steps = append $steps (dict "name" (printf "user-%d" $index) "args" $args) }}
{{- end }}

{{- if .Values.auth.enabled }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "ottla.name" . }}-access
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 6
  template:
    metadata:
      labels:
        {{- include "ottla.releaseLabels" . | nindent 8 }}
        app.kubernetes.io/component: access
    spec:
      {{- include "ottla.podSettings" . | nindent 6 }}
      restartPolicy: OnFailure
      {{- range $field, $part := dict "initContainers" (initial $steps) "containers" (list (last $steps)) }}
      {{ $field }}:
        {{- range $part }}
        - name: {{ .name }}
          {{- include "ottla.containerSettings" $ | nindent 10 }}
          args: {{ toJson .args }}
          env: {{- include "ottla.commandEnv" $ | nindent 12 }}
          resources:
            requests: { cpu: 50m, memory: 64Mi }
            limits: { cpu: "1", memory: 128Mi }
          volumeMounts:
            {{- include "ottla.commandMounts" $ | nindent 12 }}
            {{- if $users }}
            - { name: passwords, mountPath: /etc/ottla/passwords, readOnly: true }
            {{- end }}
        {{- end }}
      {{- end }}
      volumes:
        - name: config
          configMap: { name: {{ include "ottla.name" . }} }
        {{- if .Values.tls.enabled }}
        - name: tls
          secret:
            secretName: {{ include "ottla.tlsSecret" . | quote }}
            items: [{ key: ca.crt, path: ca.crt }]
        {{- end }}
        {{- with $users }}
        - name: passwords
          projected:
            defaultMode: 288 # 0440
            sources:
              {{- range $index, $user := . }}
              - secret:
                  name: {{ quote .secretName }}
                  items: [{ key: {{ .secretKey | default "password" | quote }}, path: "{{ $index }}" }]
              {{- end }}
        {{- end }}
{{- end }}
