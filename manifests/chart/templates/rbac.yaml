{{- /* manifests/rbac.yaml explains the roles. A test checks that the two agree. */ -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: kubectl-etcd-agent
  namespace: kubectl-etcd
  labels:
    {{- include "kubectl-etcd.labels" . | nindent 4 }}
  {{- with .Values.serviceAccount.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: kubectl-etcd-operator
  labels:
    {{- include "kubectl-etcd.labels" . | nindent 4 }}
rules:
  - apiGroups: ['']
    resources: [namespaces]
    resourceNames: [kube-system, kubectl-etcd]
    verbs: [get]
  - apiGroups: ['']
    resources: [nodes]
    verbs: [get, list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: kubectl-etcd-operator
  namespace: kubectl-etcd
  labels:
    {{- include "kubectl-etcd.labels" . | nindent 4 }}
rules:
  - apiGroups: ['']
    resources: [pods]
    verbs: [get, list, watch]
  - apiGroups: [apps]
    resources: [daemonsets]
    verbs: [get, list, watch]
  - apiGroups: ['']
    resources: [pods/exec]
    verbs: [create, get]
