# Requires the Prometheus operator: kubectl apply -k manifests/monitoring
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - podmonitor.yaml
  - prometheusrule.yaml
configMapGenerator:
  - name: kubectl-etcd-dashboard
    namespace: kubectl-etcd
    files:
      - kubectl-etcd.json
    options:
      disableNameSuffixHash: true
      labels:
        # Grafana's sidecar finds dashboards by this label.
        grafana_dashboard: '1'
