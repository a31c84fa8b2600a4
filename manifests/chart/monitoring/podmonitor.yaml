# Has the Prometheus operator scrape the agents. Expose their metrics first: `kubectl etcd install --metrics :2382`. The
# pods use the host network, so each address is the node's. The pods don't declare the port, because it is chosen at
# install. On k3s, RKE2 and kOps, etcd needs port 2382: use 2388, there and in both places below.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: kubectl-etcd
  namespace: kubectl-etcd
  labels:
    app.kubernetes.io/name: kubectl-etcd-agent
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: kubectl-etcd-agent
  podMetricsEndpoints:
    - path: /metrics
      interval: 30s
      relabelings:
        - sourceLabels: [__meta_kubernetes_pod_ip]
          regex: ([0-9.]+)
          targetLabel: __address__
          replacement: $1:2382
        - sourceLabels: [__meta_kubernetes_pod_ip]
          regex: (.*:.*)
          targetLabel: __address__
          replacement: '[$1]:2382'
        - sourceLabels: [__meta_kubernetes_pod_node_name]
          targetLabel: instance
