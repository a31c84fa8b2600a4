# The agent never uses this account: it has no permissions, and the pods get no token.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: kubectl-etcd-agent
  namespace: kubectl-etcd
  labels:
    app.kubernetes.io/name: kubectl-etcd-agent
automountServiceAccountToken: false
---
# The cluster-wide permissions that users of `kubectl etcd` need: reading the nodes and the cluster's identity (the UID
# of kube-system). Nobody is bound to this role by default; cluster-admin already has these permissions. To grant it to
# the group etcd-operators:
#   kubectl create clusterrolebinding etcd-operators --clusterrole=kubectl-etcd-operator --group=etcd-operators
#   kubectl -n kubectl-etcd create rolebinding etcd-operators --role=kubectl-etcd-operator --group=etcd-operators
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: kubectl-etcd-operator
  labels:
    app.kubernetes.io/name: kubectl-etcd-agent
rules:
  - apiGroups: ['']
    resources: [namespaces]
    resourceNames: [kube-system, kubectl-etcd]
    verbs: [get]
  - apiGroups: ['']
    resources: [nodes]
    verbs: [get, list]
---
# WARNING: exec into an agent gives root on the control plane, and therefore every Secret in the cluster. Grant this as
# carefully as cluster-admin.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: kubectl-etcd-operator
  namespace: kubectl-etcd
  labels:
    app.kubernetes.io/name: kubectl-etcd-agent
rules:
  - apiGroups: ['']
    resources: [pods]
    verbs: [get, list, watch]
  - apiGroups: [apps]
    resources: [daemonsets]
    verbs: [get, list, watch]
  # An exec over WebSocket is authorised as `get` before Kubernetes 1.35, and as `create` from then on.
  - apiGroups: ['']
    resources: [pods/exec]
    verbs: [create, get]
