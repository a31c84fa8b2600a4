# Makes a bare machine a control-plane node whose API server waits for etcd's data. Standard input: a tar of its files. Argument: what says that
# these very files are in place. Can be run again at any point: until the API server's manifest leaves this folder, the machine serves nobody.
set -eu
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/opt/bin LC_ALL=C
umask 077
# What a run has left behind that was cut off may take a moment to end.
exec 9> /run/kubectl-etcd-rebuild.lock
flock -w 120 9
parked=/etc/kubernetes/kubectl-etcd/rebuild
if [ -e $parked/kube-apiserver.yaml ] && [ "$(cat $parked/ready 2> /dev/null)" = "$1" ]; then
  cat > /dev/null
  exit 0
fi
systemctl stop kubelet
rm -f $parked/ready $parked/whole /etc/kubernetes/admin.conf /etc/kubernetes/super-admin.conf /etc/kubernetes/kubelet.conf \
  /etc/kubernetes/controller-manager.conf /etc/kubernetes/scheduler.conf
mkdir -p $parked
tar -xpf - -C / --no-same-owner
# To tar, an archive that was cut off between two files is a good one.
[ -e $parked/whole ]
chmod 755 /etc/kubernetes
# The kubelet would make it readable for everybody.
data=$(sed -n 's/^ *- --data-dir=//p' /etc/kubernetes/manifests/etcd.yaml)
[ -d "${data:=/var/lib/etcd}" ] || mkdir -p "$data"
# With SELinux: the types that the policy has for them.
! command -v restorecon > /dev/null || restorecon -R /etc/kubernetes "$data" || :
if [ "$2" = kubeadm ]; then
  # A certificate without its key would stop it.
  pki=$(sed -n 's/^certificatesDir: //p' $parked/kubeadm.yaml)
  pki=${pki:-/etc/kubernetes/pki}
  rm -f "$pki"/apiserver.* "$pki"/apiserver-etcd-client.* "$pki"/front-proxy-client.* \
    "$pki"/etcd/server.* "$pki"/etcd/peer.* "$pki"/etcd/healthcheck-client.*
  kubeadm init phase certs all --config $parked/kubeadm.yaml < /dev/null
  kubeadm init phase kubeconfig all --config $parked/kubeadm.yaml < /dev/null
fi
# Like kubeadm's phase kubelet-finalize: a kubelet that has its certificate embedded ignores the rotated one, and can't start after a year.
conf=/etc/kubernetes/kubelet.conf current=/var/lib/kubelet/pki/kubelet-client-current.pem
mkdir -p /var/lib/kubelet/pki
for part in certificate key; do sed -n "s/^ *client-$part-data: //p" $conf | base64 -d; done > /var/lib/kubelet/pki/kubelet-client-rebuilt.pem
ln -sf /var/lib/kubelet/pki/kubelet-client-rebuilt.pem $current
sed -i -e "s|client-certificate-data: .*|client-certificate: $current|" -e "s|client-key-data: .*|client-key: $current|" $conf
sync
if [ "$2" = kubeadm ]; then
  kubeadm init phase kubelet-start --config $parked/kubeadm.yaml < /dev/null
else
  systemctl daemon-reload
  systemctl start kubelet
fi
systemctl enable --quiet kubelet 2> /dev/null || :
printf '%s\n' "$1" > $parked/ready
sync
