# The plugin's krew manifest, with placeholder checksums. `node krew/package.ts` builds the archives and writes
# dist/krew/etcd.yaml with the real checksums. A release publishes that file, and plugins/etcd.yaml is then a copy of it.
apiVersion: krew.googlecontainertools.github.com/v1alpha2
kind: Plugin
metadata:
  name: etcd
spec:
  version: v0.5.0
  homepage: https://github.com/kubectl-etcd/kubectl-etcd
  shortDescription: Back up, inspect and recover a cluster's etcd
  description: |
    Shows the members of the etcd that runs under a Kubernetes cluster, saves
    verified snapshots of it, and brings it back when it is lost, also when the
    API server does not answer any more.

    It works through an agent on each control-plane node.
  caveats: |
    To check your cluster, with nothing installed on it:
      $ kubectl etcd doctor
    Scheduled backups need "kubectl etcd install", which starts a privileged
    DaemonSet. Anyone who can exec into its pods is root on the control plane.

    For tab completion (kubectl 1.26 or later, on Linux and macOS):
      $ cd "${KREW_ROOT:-$HOME/.krew}/bin"
      $ printf '#!/bin/sh\nexec kubectl-etcd __complete "$@"\n' \
          >kubectl_complete-etcd
      $ chmod +x kubectl_complete-etcd
  platforms:
    - selector:
        matchLabels:
          os: linux
          arch: amd64
      uri: https://github.com/kubectl-etcd/kubectl-etcd/releases/download/v0.5.0/kubectl-etcd_v0.5.0_linux_amd64.tar.gz
      sha256: '0000000000000000000000000000000000000000000000000000000000000000'
      files: &files
        - { from: kubectl-etcd, to: . }
        - { from: kubectl_complete-etcd, to: . }
        - { from: program, to: . }
        - { from: LICENSE, to: . }
      bin: kubectl-etcd
    - selector:
        matchLabels:
          os: linux
          arch: arm64
      uri: https://github.com/kubectl-etcd/kubectl-etcd/releases/download/v0.5.0/kubectl-etcd_v0.5.0_linux_arm64.tar.gz
      sha256: '0000000000000000000000000000000000000000000000000000000000000000'
      files: *files
      bin: kubectl-etcd
    - selector:
        matchLabels:
          os: darwin
          arch: amd64
      uri: https://github.com/kubectl-etcd/kubectl-etcd/releases/download/v0.5.0/kubectl-etcd_v0.5.0_darwin_amd64.tar.gz
      sha256: '0000000000000000000000000000000000000000000000000000000000000000'
      files: *files
      bin: kubectl-etcd
    - selector:
        matchLabels:
          os: darwin
          arch: arm64
      uri: https://github.com/kubectl-etcd/kubectl-etcd/releases/download/v0.5.0/kubectl-etcd_v0.5.0_darwin_arm64.tar.gz
      sha256: '0000000000000000000000000000000000000000000000000000000000000000'
      files: *files
      bin: kubectl-etcd
