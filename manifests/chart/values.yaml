# Required. The cluster's name in file names, and the name that you type to confirm a restore.
clusterName: ''

# The settings of a store are the flags of `kubectl etcd store add`, and those of a schedule are the flags of
# `kubectl etcd schedule set`: --keep-daily becomes keepDaily.
backups:
  # Public keys (age1...). Create one with `age-keygen -o key.txt`, and keep that file outside the cluster.
  # To store backups unencrypted, although they contain every Secret, set `encryption: false` instead.
  encryptTo: []
  stores: {}
  #   main:
  #     url: s3://etcd-backups/prod-eu1
  #     existingSecret: s3-credentials    # in the namespace kubectl-etcd; only the login is read from it
  #     endpoint: https://s3.example.com  # unless the bucket is Amazon's
  schedules: {}
  #   main: {store: main, every: 2h, keepDaily: 7, drill: "0 5 * * 0"}

monitoring:
  # Creates a PodMonitor, alerts and a Grafana dashboard. Needs the Prometheus operator.
  enabled: false
  # Labels by which your Prometheus selects them.
  labels: {}

# The port for access files and for the other nodes' agents.
port: 2378
# Where each agent serves metrics, or `none`. Default: :2382 with monitoring, otherwise 127.0.0.1:2382.
# On k3s and RKE2, etcd needs that port: use :2388.
metrics: ''

namespace:
  # Also creates the namespace, with the labels that Pod Security admission needs. It stays after an uninstall.
  create: false

image:
  repository: ghcr.io/kubectl-etcd/kubectl-etcd-agent
  # Default: the chart's appVersion.
  tag: ''
  # Such as sha256:..., to pin the image.
  digest: ''
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Labels for every object.
commonLabels: {}
podLabels: {}
podAnnotations: {}
serviceAccount:
  # For a cloud identity, such as eks.amazonaws.com/role-arn.
  annotations: {}
# Such as HTTPS_PROXY.
extraEnv: []

# A node that is cordoned, not ready or under pressure needs its agent the most.
tolerations:
  - operator: Exists
priorityClassName: system-node-critical
# For the pod that installs the agent. On a host with systemd, the agent itself runs outside the pod.
resources:
  requests:
    cpu: 10m
    memory: 64Mi
