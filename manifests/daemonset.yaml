# One agent on every control-plane node. `kubectl etcd install` applies this file with the image and the cluster's name filled in.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: kubectl-etcd-agent
  namespace: kubectl-etcd
  labels:
    app.kubernetes.io/name: kubectl-etcd-agent
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: kubectl-etcd-agent
  # An agent responds within a few seconds of its pod starting. Wait that long before replacing the next node's.
  minReadySeconds: 5
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      maxUnavailable: 1
  template:
    metadata:
      labels:
        app.kubernetes.io/name: kubectl-etcd-agent
    spec:
      serviceAccountName: kubectl-etcd-agent
      automountServiceAccountToken: false
      # The agent uses no Services, and each one in the cluster would add seven environment variables.
      enableServiceLinks: false
      priorityClassName: system-node-critical
      # kubeadm has set the control-plane label since 1.20, and dropped the master label in 1.24. Any one term must
      # match.
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              - matchExpressions:
                  - key: node-role.kubernetes.io/control-plane
                    operator: Exists
              - matchExpressions:
                  - key: node-role.kubernetes.io/master
                    operator: Exists
              # Rancher: RKE 1's control plane, and the etcd nodes of RKE 1, RKE2 and k3s.
              - matchExpressions:
                  - key: node-role.kubernetes.io/controlplane
                    operator: Exists
              - matchExpressions:
                  - key: node-role.kubernetes.io/etcd
                    operator: Exists
      # Tolerate all taints: a node that is cordoned, not ready or under pressure needs its agent the most.
      tolerations:
        - operator: Exists
      # etcd listens on the node's loopback address, and the node's /proc gives access to etcd's files, tools and
      # sockets.
      hostNetwork: true
      hostPID: true
      dnsPolicy: ClusterFirstWithHostNet
      # Time for active streams to finish cleanly.
      terminationGracePeriodSeconds: 30
      containers:
        - name: agent
          image: ghcr.io/kubectl-etcd/kubectl-etcd-agent:v0.5.0
          imagePullPolicy: IfNotPresent
          # The image's entrypoint is the agent.
          # `keep` installs the agent on the node itself and keeps it running, so that it outlives this pod during a
          # repair.
          args: [keep]
          env:
            - name: NODE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            - name: KUBECTL_ETCD_HOST_ROOT
              value: /host
            # The same image as above. On hosts without systemd, the agent runs from it as a static pod.
            - name: KUBECTL_ETCD_IMAGE
              value: ghcr.io/kubectl-etcd/kubectl-etcd-agent:v0.5.0
            # The mutual TLS port for users with an access file and for the other nodes' agents. Set by install --port.
            - name: KUBECTL_ETCD_PORT
              value: '2378'
            # Prometheus metrics over plain HTTP. Loopback only, unless install --metrics changes it. Empty turns them
            # off.
            - name: KUBECTL_ETCD_METRICS
              value: 127.0.0.1:2382
            # Whether the agents enroll a new control-plane node that can write to etcd. Any other value turns it off.
            - name: KUBECTL_ETCD_AUTO_ENROLL
              value: 'true'
            # When `kubectl etcd install` last changed this DaemonSet. An older one, brought back by a restore, must not
            # replace newer agents.
            - name: KUBECTL_ETCD_INSTALLED
              value: ''
            # A small young generation frees buffers sooner: streaming gigabytes then takes under 150 MB of memory
            # instead of 180. A limit on the old one, far above what is needed, makes V8 collect that sooner too.
            - name: NODE_OPTIONS
              value: --max-semi-space-size=1 --max-old-space-size=512
            # Threads for file I/O, DNS and compression. A call to a dead network file system blocks one of them
            # forever.
            - name: UV_THREADPOOL_SIZE
              value: '16'
            # Make the C library return large buffers to the system. By default it keeps 80 MB after a 1 GB backup.
            # It may reuse a transfer's 1 MiB blocks: mapping each afresh costs as much as decompressing it.
            - name: MALLOC_ARENA_MAX
              value: '2'
            - name: MALLOC_MMAP_THRESHOLD_
              value: '2097152'
            - name: MALLOC_TRIM_THRESHOLD_
              value: '131072'
            # The cluster's name in snapshots and prompts. Set by `kubectl etcd install --name`.
            - name: KUBECTL_ETCD_CLUSTER_NAME
              value: ''
          securityContext:
            privileged: true
            runAsUser: 0
          # No memory limit, on purpose. Exceeding a limit triggers an OOM kill regardless of the pod's priority, most
          # likely in the middle of a restore, when etcd's tools run next to the agent. Without a limit, a node-critical
          # pod is the last that the kernel kills. The agent bounds its own memory. No CPU limit either: throttling
          # would only prolong an outage.
          resources:
            requests:
              cpu: 10m
              memory: 64Mi
          # No probes. A liveness probe could kill a busy agent. A readiness probe would start a Node process every few
          # seconds for nothing: there is no Service, and the plugin asks each agent directly.
          volumeMounts:
            - name: host
              mountPath: /host
              # Later mounts on the node (a container's root, a backup disk) appear here too. Mounts made here don't
              # affect the node.
              mountPropagation: HostToContainer
            - name: run
              mountPath: /run/kubectl-etcd
            - name: state
              mountPath: /var/lib/kubectl-etcd
      volumes:
        - name: host
          hostPath:
            path: /
            type: Directory
        # The agent's socket is on the node, so that root can reach the agent there without the API server.
        - name: run
          hostPath:
            path: /run/kubectl-etcd
            type: DirectoryOrCreate
        - name: state
          hostPath:
            path: /var/lib/kubectl-etcd
            type: DirectoryOrCreate
