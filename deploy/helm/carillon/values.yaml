# docs/operations/kubernetes.md explains how to install, scale, upgrade and restore a cluster.

# No image is published. Build deploy/Dockerfile and push it to your registry with its version as the tag.
image:
  repository: carillon
  tag: local
  pullPolicy: IfNotPresent
  pullSecrets: []

# The first three pods form the cluster, and further pods join it. Drain and remove a node before you lower this number.
# 0 stops the cluster and keeps its volumes.
replicas: 3

# What keeps an update from stopping a second pod, and a scale-down from stopping a node that was not removed:
#   policy  admission policies, which need Kubernetes 1.30 and the right to create cluster-wide objects
#   helm    checks during helm upgrade, which need no further rights
#   none    nothing
# Default: helm, unless the release already has the policy. Prefer policy.
safeguards: ""

# Settings of `carillon serve`, by flag name, such as `log-level: debug` or `oidc-issuer: https://login.example.com`.
# A new cluster starts with one shard and splits automatically, unless `shards` is set.
config:
  log-format: json

# Relays, notifications and outboxes that every pod runs, as in docs/operations/configuration.md#connectors.
connectors:
  # A Secret whose keys become files in /etc/carillon/connectors. While it is missing, the pods run and the connectors fail.
  secretName: ""
  relays: []
  notifications: []
  outboxes: []

standby:
  # The addresses (HOST:PORT) of the pods in the other region. Set this in both releases, in the home's once its cluster has formed.
  # A release with it never forms a cluster, so after a failover the old home's empty pods wait for the new home.
  # The standby's release needs another name, the same credentials, and a locality with its region. Run `carillon region set` first.
  join: []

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
  # The region of the pods that perPod gives none.
  region: ""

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
# The wait after a restarted pod is ready and before the next one restarts.
minReadySeconds: 30
# How long a deleted pod keeps serving, while Services and load balancers stop sending it calls. It needs Kubernetes 1.30.
preStopSeconds: 5
# Raised if necessary to preStopSeconds plus the setting shutdown-timeout plus 5 seconds.
terminationGracePeriodSeconds: 30

# Continuous backup. Other archive- settings go in config.
archive:
  # s3://BUCKET/PREFIX, or a directory below /var/lib/carillon-archive. Empty turns it off.
  to: ""
  # The age public keys to encrypt to. Required with credentials.encryption.
  recipients: []
  # How far back a restore can go. Default: 168h.
  retention: ""
  # An existing ReadWriteMany PersistentVolumeClaim that all pods mount at /var/lib/carillon-archive.
  claimName: ""
  s3:
    endpoint: ""
    region: ""
    # Take the credentials from the role of the pod or its machine.
    useRole: false
    # Or from an existing Secret with the keys AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
    secretName: ""

# Full backups.
backup:
  # Where the CronJob NAME-backup creates its backups: s3://BUCKET/PREFIX, or a directory below /backups. Empty means no CronJob.
  to: ""
  # A cron schedule. Without one, the CronJob is suspended and serves as a template for kubectl create job.
  schedule: ""
  # The address that the CronJob calls, which the certificate must name. Default: NAME.NAMESPACE.svc:PORT.
  address: ""
  # The key of the TLS Secret that verifies the nodes. Default: their certificate itself, tls.crt.
  caKey: ""
  # The values below also apply to the restore and rescue Jobs.
  # An existing PersistentVolumeClaim to mount at /backups.
  claimName: ""
  # Encrypt and decrypt backups with the credentials Secret's key backup-key. With credentials.encryption, it is required.
  encryption: false
  # Default: that of the nodes.
  serviceAccountName: ""
  # Flags that backup create, verify and restore share, such as --s3-use-role.
  args: []
  env: []
  podAnnotations: {}
  resources: {}

restore:
  # The backup that a Job restores into a new volume for the first pod. It needs replicas: 0.
  from: ""
  # For a continuous backup, the time to restore or "latest". The Job then uses the volume, S3 settings and account of the nodes.
  at: ""
  # An existing Secret whose key archive-key has the age identity of a recipient. The nodes do not mount it.
  keySecretName: ""
  # Further flags, such as --shards=64.
  args: []

rescue:
  # The pod, such as carillon-1, whose volume a Job turns into a cluster of one node. It needs replicas: 0.
  pod: ""
  # Without --yes, the Job only prints its findings and fails.
  args: []

# An existing ServiceAccount for the pods.
serviceAccountName: ""
# Or create one with these annotations, such as eks.amazonaws.com/role-arn.
serviceAccountAnnotations: {}
# Nodes need their own token to verify those of other service accounts.
automountServiceAccountToken: false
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
