apiVersion: v2
name: kubectl-etcd
description: The agents of kubectl etcd, with verified and encrypted backups of a self-managed control plane's etcd
type: application
version: 0.5.0
appVersion: v0.5.0
kubeVersion: '>=1.20.0-0'
home: https://github.com/kubectl-etcd/kubectl-etcd
sources:
  - https://github.com/kubectl-etcd/kubectl-etcd
keywords: [etcd, backup, restore]
annotations:
  artifacthub.io/license: Apache-2.0
