# A component for kustomize 5 that does what the chart does: the agents enroll themselves, and follow the `clusterName`
# and `backups` in your values.yaml. docs/guides/gitops.md shows how to use it.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - patch: |
      apiVersion: apps/v1
      kind: DaemonSet
      metadata:
        name: kubectl-etcd-agent
        namespace: kubectl-etcd
      spec:
        template:
          spec:
            containers:
              - name: agent
                env:
                  - name: KUBECTL_ETCD_DECLARED
                    value: 'true'
                  # Deleting the DaemonSet also deletes the CA's key and the stores' credentials from the nodes.
                  - name: KUBECTL_ETCD_KEEP_KEYS
                    value: 'false'
                  - name: POD_NAME
                    valueFrom:
                      fieldRef:
                        fieldPath: metadata.name
                  - name: POD_UID
                    valueFrom:
                      fieldRef:
                        fieldPath: metadata.uid
  # The ConfigMap only carries the file into the DaemonSet, and is not applied.
  - target: {kind: ConfigMap, name: kubectl-etcd-values}
    patch: |
      apiVersion: v1
      kind: ConfigMap
      metadata:
        name: kubectl-etcd-values
        annotations:
          config.kubernetes.io/local-config: 'true'
replacements:
  - source: {kind: ConfigMap, name: kubectl-etcd-values, fieldPath: 'data.[values.yaml]'}
    targets:
      - select: {kind: DaemonSet, name: kubectl-etcd-agent}
        fieldPaths: ['spec.template.metadata.annotations.[kubectl-etcd.io/declaration]']
        options: {create: true}
