/** Enables encryption at rest by editing the manifest, as administrators do, without kubeadm's knowledge. */
export const encrypts = (secret: string, resources = 'secrets') =>
  [
    'mkdir -p /etc/kubernetes/enc',
    `printf '%s' 'kind: EncryptionConfiguration\napiVersion: apiserver.config.k8s.io/v1\nresources:\n- resources: [${resources}]\n  providers:\n  - aescbc: {keys: [{name: one, secret: ${secret}}]}\n  - identity: {}\n' > /etc/kubernetes/enc/config.yaml`,
    "sed -e 's#^    - kube-apiserver$#&\\n    - --encryption-provider-config=/etc/kubernetes/enc/config.yaml#' " +
      "-e 's#^    volumeMounts:$#&\\n    - {name: enc, mountPath: /etc/kubernetes/enc, readOnly: true}#' " +
      "-e 's#^  volumes:$#&\\n  - {name: enc, hostPath: {path: /etc/kubernetes/enc}}#' " +
      '/etc/kubernetes/manifests/kube-apiserver.yaml > /root/changed.yaml',
    'mv /root/changed.yaml /etc/kubernetes/manifests/kube-apiserver.yaml',
  ].join(' && ');
