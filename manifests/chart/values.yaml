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
  # To say "these backups are ours" or "this was intended", add the ID that `helm test` or `schedule status` prints.
  accept: []

monitoring:
  # Creates a PodMonitor, alerts and a Grafana dashboard. Needs the Prometheus operator.
  enabled: false
  # Labels by which your Prometheus selects them.
  labels: {}
  # The alert for missing agents has a PrometheusRule of its own, named RELEASE-absent.
  absentAlert:
    # Keeps the rule after an uninstall or a prune, so that an accidental removal raises an alert.
    keep: true
    # Default: kubectl-etcd. Choose another namespace to keep the rule even if kubectl-etcd is deleted.
    namespace: ''

argoCd:
  # Runs the chart's test after each sync, which then fails without a verified backup. The sync first waits for every
  # agent's pod, so it hangs while a control-plane node is down or the image is wrong.
  postSyncHook: true

agent:
  # host: as a service on each node, which works even when Kubernetes doesn't.
  # pod: inside the DaemonSet's pods, which can't start after a reboot while the API server is down.
  runIn: host
  # Resource limits for an agent on the host, such as {memory: 2Gi, cpu: 1}. Restores and drills count towards them.
  limits: {}
  # Keeps the agents' CA and settings on the nodes when the DaemonSet is deleted, so that deploying it again gives the
  # same installation. This leaves the CA's key and the stores' credentials on every node.
  keepKeys: false

# The port for access files and for the other nodes' agents.
port: 2378
# Where each agent serves metrics, or `none`. Default: :2382 with monitoring, otherwise 127.0.0.1:2382.
# On k3s and RKE2, etcd needs that port: use :2388.
metrics: ''

namespace:
  # Also creates the namespace, with the labels that Pod Security admission needs. It stays after an uninstall.
  # The Helm 3 CLI can't do that: create and label the namespace first.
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
# Annotations for the DaemonSet.
annotations: {}
podLabels: {}
podAnnotations: {}
serviceAccount:
  # For a cloud identity, such as eks.amazonaws.com/role-arn.
  annotations: {}
# An agent on the host gets the variables for proxies, CA bundles and cloud identities, and KUBECTL_ETCD_*.
extraEnv: []
# Volumes for the files that those variables point to, such as a CA bundle.
extraVolumes: []
extraVolumeMounts: []

# These limit the agents to some of the control-plane nodes. Repairs need an agent on every node that runs etcd.
nodeSelector: {}
affinity: {}
# A node that is cordoned, not ready or under pressure needs its agent the most. The chart's test gets these too, but
# it avoids nodes that are down, and so needs your own NoExecute taints listed by their key.
tolerations:
  - operator: Exists
priorityClassName: system-node-critical
# The pod's resources. They apply to the agent only with `agent.runIn: pod`; otherwise see agent.limits.
resources:
  requests:
    cpu: 10m
    memory: 64Mi
