apiVersion: v1
kind: Service
metadata:
  name: {{ include "ottla.name" . }}-headless
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
    app.kubernetes.io/component: headless
spec:
  clusterIP: None
  # The pods must find each other before any of them is ready, and while one of them shuts down.
  publishNotReadyAddresses: true
  selector: {{- include "ottla.brokerLabels" . | nindent 4 }}
  ports:
    - { name: tcp-client, port: 9092, targetPort: client }
    - { name: tcp-controller, port: 9093, targetPort: controller }
    - { name: tcp-internal, port: 9094, targetPort: internal }
    # The port also serves HTTPS, so its name must not make a service mesh assume HTTP.
    - { name: tcp-http, port: 9404, targetPort: http }
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "ottla.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  selector: {{- include "ottla.brokerLabels" . | nindent 4 }}
  ports:
    - { name: tcp-client, port: 9092, targetPort: client }
