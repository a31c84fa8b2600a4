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
  # The agent answers within some seconds of its pod's start; only then is the next node's replaced.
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
      # No Service is used, and a cluster with many would add seven variables for each.
      enableServiceLinks: false
      priorityClassName: system-node-critical
      # kubeadm labels its nodes control-plane since 1.20 and no longer master since 1.24; the terms are alternatives.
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
      # All taints: a node that is cordoned, not ready or under pressure is the very one that needs its agent.
      tolerations:
        - operator: Exists
      # etcd listens on the node's loopback; /proc of the node leads to etcd's own files, tools and sockets.
      hostNetwork: true
      hostPID: true
      dnsPolicy: ClusterFirstWithHostNet
      # Time to give streams that are under way a clean end.
      terminationGracePeriodSeconds: 30
      containers:
        - name: agent
          image: ghcr.io/kubectl-etcd/kubectl-etcd-agent:v0.1.0
          imagePullPolicy: IfNotPresent
          # The image's entrypoint is the agent.
          # It brings the agent to the node itself and keeps it there: what repairs a cluster must not die with a pod.
          args: [keep]
          env:
            - name: NODE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            - name: KUBECTL_ETCD_HOST_ROOT
              value: /host
            # The image above once more: for hosts without systemd, where the agent becomes a static pod.
            - name: KUBECTL_ETCD_IMAGE
              value: ghcr.io/kubectl-etcd/kubectl-etcd-agent:v0.1.0
            # Where the agent listens for whoever has an access file, and for the agents of the other nodes: mutual TLS. install --port sets it.
            - name: KUBECTL_ETCD_PORT
              value: '2378'
            # Metrics for Prometheus, by plain HTTP: on loopback until install --metrics opens them; empty for none.
            - name: KUBECTL_ETCD_METRICS
              value: 127.0.0.1:2382
            # When `kubectl etcd install` has changed this; one that a restore has brought back must not replace newer agents.
            - name: KUBECTL_ETCD_INSTALLED
              value: ''
            # A small young space lets go of buffers early: a stream of gigabytes stays under 150 MB of memory instead of 180.
            - name: NODE_OPTIONS
              value: --max-semi-space-size=1
            # Threads for files, names and compression: a call to a network file system whose server has gone holds one for ever.
            - name: UV_THREADPOOL_SIZE
              value: '16'
            # The C library gives large buffers back to the system: by itself it keeps 80 MB after a backup of a gigabyte.
            - name: MALLOC_ARENA_MAX
              value: '2'
            - name: MALLOC_MMAP_THRESHOLD_
              value: '131072'
            - name: MALLOC_TRIM_THRESHOLD_
              value: '131072'
            # What snapshots and questions call this cluster; `kubectl etcd install --name` sets it.
            - name: KUBECTL_ETCD_CLUSTER_NAME
              value: ''
          securityContext:
            privileged: true
            runAsUser: 0
          # No memory limit, on purpose. A limit's OOM kill takes no account of the pod's priority and would strike in the middle of a restore,
          # when a database passes and etcd's own tools run beside the agent; as a node-critical pod without one it is the last the kernel picks.
          # The agent bounds its own memory. No CPU limit either: throttling would only lengthen an outage.
          resources:
            requests:
              cpu: 10m
              memory: 64Mi
          # No probes: a liveness probe could kill an agent at work, and a readiness probe would start a Node process every few seconds on each
          # node for an answer nobody reads: there is no Service, and the plugin asks every agent itself.
          volumeMounts:
            - name: host
              mountPath: /host
              # What the node mounts later (a container's root, a backup disk) appears here too; what is mounted here stays here.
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
        # The agent's socket: on the node, so that root there reaches the agent without the API server.
        - name: run
          hostPath:
            path: /run/kubectl-etcd
            type: DirectoryOrCreate
        - name: state
          hostPath:
            path: /var/lib/kubectl-etcd
            type: DirectoryOrCreate
