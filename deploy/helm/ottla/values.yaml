# The values of the chart. docs/guide/kubernetes.md explains the procedures.

# Number of brokers: 1, or at least 3. The first three are also the voters of the quorum. A node's id is the
# ordinal of its pod. Change this value instead of running `kubectl scale`.
replicas: 3
# Lowering `replicas` fails unless this lists the ids of the removed brokers. Drain them first.
drainedBrokers: []

image:
  # No image is published. Build the Dockerfile, and push the result to your registry.
  repository: ottla
  # The default is the chart's appVersion.
  tag: ""
  # A digest (sha256:...) replaces the tag.
  digest: ""
  pullPolicy: IfNotPresent
  # Names of secrets.
  pullSecrets: []

# Replaces the name of the resources, which by default is RELEASE-ottla, or RELEASE if that contains `ottla`.
fullnameOverride: ""
clusterDomain: cluster.local

# Broker configs with Kafka's keys (docs/reference/configs.md). For a secret, use a placeholder such as
# ${env:NAME}, ${file:PATH:KEY} or ${dir:PATH:FILE}, with `extraEnv` or `extraVolumes`.
config:
  # A new cluster stores this as its dynamic default. Later, change it with `ottla broker alter --all`.
  min.insync.replicas: 2
  transaction.state.log.min.isr: 2
  share.coordinator.state.topic.min.isr: 2

log:
  # error, warn, info, debug or trace.
  level: info
  # text or json.
  format: text

persistence:
  # Without persistence, a pod loses its data when it is deleted. Use that only for tests.
  enabled: true
  # Kubernetes does not allow changing these three for an existing StatefulSet.
  size: 20Gi
  storageClass: ""
  annotations: {}

# The number of shards follows the CPU limit, and the buffers follow the memory limit. The page cache counts
# toward that limit too, so more memory keeps more recent records off the disk.
resources:
  requests: { cpu: 500m, memory: 2Gi }
  limits: { memory: 2Gi }

rack:
  # Sets broker.rack to the zone of the pod's node, and requires an even spread over the zones.
  enabled: false
  # The label, of both the node and the pod. Kubernetes 1.35 and later copy this one to the pod.
  label: topology.kubernetes.io/zone
  # Confirms that an older version, or a webhook for another label, copies the label when the pod is bound.
  labelIsCopied: false

tls:
  # Encrypts all of Kafka's listeners. Set either `secretName` or `issuerRef`.
  enabled: false
  # A secret with tls.key, tls.crt and ca.crt. The certificate must name
  # *.NAME-headless.NAMESPACE.svc.cluster.local, and the names with which clients connect.
  secretName: ""
  # An issuer of cert-manager that provides ca.crt, such as { kind: ClusterIssuer, name: my-ca }.
  issuerRef: {}
  # A secret with tls.key and tls.crt for the external listener alone, such as one from a public CA.
  externalSecretName: ""

auth:
  # Requires a login on every listener, and denies whatever no ACL allows.
  enabled: false
  # The login of clients: `scram`, or `certificate` for a client certificate that ca.crt has signed.
  method: scram
  # A secret with the keys node-password, admin-password and metrics-password. By default the chart generates
  # one, which needs Helm's `lookup`: with `helm template` or Argo CD, provide your own. The node password
  # must not contain quotes, backslashes or line breaks.
  secretName: ""
  # Further super users, such as "User:CN=operator".
  superUsers: []
  # A job sets these passwords and adds these ACLs after each install and upgrade. It deletes the users and
  # ACLs that you remove from these lists, and leaves all others alone.
  users: []
  #  - name: billing
  #    secretName: billing-login
  #    secretKey: password
  # Each entry has the options of `ottla acl add`: principals, producer, consumer, operations, topics, groups,
  # transactionalIds, cluster, prefixed, deny and hosts.
  acls: []
  #  - principals: [billing]
  #    consumer: true
  #    topics: [orders]
  #    groups: [billing]

# The service with which clients in the Kubernetes cluster bootstrap.
service:
  annotations: {}

external:
  # Adds a listener for clients outside of Kubernetes, with one service for each pod.
  enabled: false
  # NodePort or LoadBalancer.
  type: NodePort
  # The advertised host of pod N is hosts[N], or NAME-N.DOMAIN. With neither, NodePort advertises the IP
  # address of the pod's node. With `domain`, load balancers get the annotation of ExternalDNS.
  hosts: []
  domain: ""
  # NodePort: pod N has this port plus N.
  firstNodePort: 31090
  # LoadBalancer: the port, and the networks that may connect.
  port: 9092
  loadBalancerClass: ""
  loadBalancerSourceRanges: []
  # `Local` keeps the clients' addresses, but a node port then only works on the pod's own node.
  externalTrafficPolicy: Cluster
  # Annotations of all services, and a list with those of service N, such as its static address.
  annotations: {}
  annotationsPerPod: []
  # Allows external access without `auth.enabled`. Every client that reaches it may then do everything.
  allowUnauthenticated: false

metrics:
  # Serves /metrics without a login despite `auth.enabled`. The metrics name all topics and groups.
  public: false
  # A resource for the Prometheus Operator: None, PodMonitor or ServiceMonitor.
  monitor: None
  interval: 30s
  # Labels of that resource, by which Prometheus selects it.
  labels: {}

networkPolicy:
  # Restricts the controller and inter-broker ports to the pods of this release.
  enabled: false
  # The peers that may use the client port. An empty list allows all.
  clients: []
  # The peers that may use the console and the metrics, which name all topics. An empty list means `clients`.
  http: []

podDisruptionBudget:
  enabled: true

# A pod that is to stop first waits until that harms no partition and not the quorum, for at most this time.
# 0 disables the wait. A topic with one replica always makes its broker wait for the whole time.
safeToStopTimeoutSeconds: 120
# Includes that wait.
terminationGracePeriodSeconds: 180
# Pause between two pods of a rolling update, in which DNS caches drop the previous address of a pod.
minReadySeconds: 30
# RollingUpdate or OnDelete.
updateStrategy: RollingUpdate

# /livez also passes while a node waits for the others or recovers its logs.
startupProbe: { periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 60 }
livenessProbe: { periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6 }
readinessProbe: { periodSeconds: 5, timeoutSeconds: 5, failureThreshold: 2 }

# One broker for each Kubernetes node: required, preferred or none.
podAntiAffinity: required
# Merged over the result of `podAntiAffinity`.
affinity: {}
# Replaces the default, which spreads the pods over the zones. labelSelector defaults to the brokers.
topologySpreadConstraints: []
nodeSelector: {}
tolerations: []
priorityClassName: ""
podLabels: {}
podAnnotations: {}
# An existing service account. Ottla does not use the Kubernetes API, and mounts no token.
serviceAccountName: ""

# These meet the pod security level `restricted`. On OpenShift, set runAsUser, runAsGroup and fsGroup to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }

# Further arguments of `ottla serve`, such as [--release-version, "4.4"], or [--safe-mode] for nodes that
# keep crashing (docs/guide/troubleshooting.md).
extraArgs: []
extraEnv: []
extraEnvFrom: []
extraVolumes: []
extraVolumeMounts: []
