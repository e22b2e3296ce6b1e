# docs/operations/deploying.md explains how to install, scale and upgrade a cluster.

# No image is published. Build deploy/Dockerfile and push it to your registry.
image:
  repository: carillon
  tag: local
  pullPolicy: IfNotPresent
  pullSecrets: []

# The first three pods form the cluster, and further pods join it. Drain and remove a node before you lower this number.
replicas: 3

# Settings of `carillon serve`, by flag name, such as `shards: 64` or `oidc-issuer: https://login.example.com`.
config:
  log-format: json

credentials:
  # An existing Secret with the keys cluster-secret and admin-token. Default: NAME-credentials.
  secretName: ""
  # Encrypt the stored jobs with the Secret's key encryption-key. Choose this before the first start.
  encryption: false
  # Also accept the Secret's key additional-cluster-secret, while the cluster secret is rotated.
  additionalClusterSecret: false

tls:
  # Without TLS the nodes run with --insecure. Authentication is still enforced, but tokens cross the network in plain text.
  enabled: true
  # An existing Secret with the keys tls.crt and tls.key. Default: NAME-tls.
  secretName: ""
  # Let client certificates that the Secret's ca.crt has signed identify callers.
  clientCertificates: false

# Each node's region and zone, over which the cluster spreads its replicas. This matters with more than three pods.
locality:
  # Read them from the pod's labels topology.kubernetes.io/region and /zone. Kubernetes 1.35 and later copy those from the machine.
  # A pod that lacks either label fails to start.
  fromPodLabels: false
  # Or list them in the order of the pods, as in ["region=eu-west,zone=eu-west-1a", ...].
  perPod: []

spread:
  # DoNotSchedule, or ScheduleAnyway to make the even spread over zones a preference. The latter also suits machines without zone labels.
  zones: DoNotSchedule
  # Never put two pods on one machine.
  onePodPerMachine: true

# The node sizes its caches from the memory limit: allow 512Mi plus 12 bytes per stored job copy, and at least 1Gi.
resources:
  requests:
    cpu: "1"
    memory: 2Gi
  limits:
    memory: 2Gi

# Kubernetes does not allow these to change after the installation.
persistence:
  size: 50Gi
  storageClass: ""

service:
  type: ClusterIP
  port: 7070
  annotations: {}

clusterDomain: cluster.local
# The wait after a restarted pod is ready and before the next one restarts, in which its replicas catch up.
minReadySeconds: 30
# Must exceed the setting shutdown-timeout, which is 15s by default.
terminationGracePeriodSeconds: 30

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault

podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
