apiVersion: v1
kind: Namespace
metadata:
  name: kubectl-etcd
  labels:
    app.kubernetes.io/name: kubectl-etcd-agent
    # The agent needs the node's disk, processes and container runtime, which all stricter levels forbid.
    pod-security.kubernetes.io/enforce: privileged
    pod-security.kubernetes.io/audit: privileged
    pod-security.kubernetes.io/warn: privileged
  annotations:
    # Override OpenShift's default node selector, which would keep the pods off the control plane.
    openshift.io/node-selector: ''
