#!/bin/bash
# Loads one image into the stores of Debian's Podman (which shares CRI-O's), Docker and containerd, without installing
# them. Each store goes below FOLDER/RUNTIME-DRIVER, as if that were a node's root.
set -euo pipefail
cd "${1:?usage: fill-stores.sh FOLDER}"
if [ "${2:-}" != isolated ]; then
  ${KUBECTL_ETCD_DOWNLOAD_NETWORK:+nsenter --net=$KUBECTL_ETCD_DOWNLOAD_NETWORK} \
    apt-get -qq download podman conmon crun libsubid4 libgpgme11 docker.io containerd runc
  for package in *.deb; do dpkg -x "$package" programs; done
  # The daemons get no network, can't change the machine's directories, and end with this script.
  exec unshare --net --mount --pid --fork --kill-child --mount-proc bash "$0" "$PWD" isolated
fi
for folder in /run /var/lib /var/cache; do mount -t tmpfs none $folder; done
mkdir /run/upper /run/work
mount -t overlay none -o lowerdir=/etc,upperdir=/run/upper,workdir=/run/work /etc
bin=$PWD/programs/usr/bin
export PATH=$bin:$PWD/programs/usr/sbin:$PATH LD_LIBRARY_PATH=$PWD/programs/usr/lib/$(uname -m)-linux-gnu HOME=$PWD
unset DOCKER_HOST DOCKER_CONTEXT CONTAINER_HOST

# The second layer replaces one file and deletes another. The third links into the first.
mkdir -p {1,2}/usr/local/bin 3/opt/bin
for name in etcd etcdutl base; do echo "old $name" > 1/usr/local/bin/$name; done
echo 'new etcd' > 2/usr/local/bin/etcd
touch 2/usr/local/bin/.wh.etcdutl
ln -s /usr/local/bin/base 3/opt/bin/etcdctl
layers=
for layer in 1 2 3; do
  tar -C $layer -cf $layer.tar .
  layers+=",\"sha256:$(sha256sum $layer.tar | cut -c1-64)\""
done
cat > config.json << END
{"architecture": "$(dpkg --print-architecture)", "os": "linux", "rootfs": {"type": "layers", "diff_ids": [${layers#,}]},
 "config": {"Env": ["PATH=/opt/bin"], "Cmd": ["/usr/local/bin/etcd"]}}
END
cat > manifest.json << END
[{"Config": "config.json", "Layers": ["1.tar", "2.tar", "3.tar"],
  "RepoTags": ["registry.example/etcd:3.5.16-0", "docker.io/library/etcd:short"]}]
END
tar -cf image.tar config.json manifest.json {1,2,3}.tar

mkdir -p /etc/containers
echo '{"default": [{"type": "insecureAcceptAnything"}]}' > /etc/containers/policy.json
for driver in overlay vfs; do
  podman --root "$PWD/podman-$driver/var/lib/containers/storage" --runroot /run/podman-$driver --tmpdir /run/tmp-$driver \
    --storage-driver $driver --conmon "$bin/conmon" --runtime "$bin/crun" --cgroup-manager cgroupfs \
    --events-backend none load -q -i image.tar
done
for driver in overlay2 vfs; do
  dockerd -H unix:///run/$driver.sock --pidfile /run/$driver.pid --exec-root /run/docker-$driver -s $driver \
    --data-root "$PWD/docker-$driver/var/lib/docker" --iptables=false --ip-forward=false --ip-masq=false -b none &
  until [ -S /run/$driver.sock ]; do kill -0 $! && sleep 0.1 || exit 1; done
  docker -H unix:///run/$driver.sock load -i image.tar
done
printf 'version = 2\ndisabled_plugins = ["io.containerd.grpc.v1.cri", "io.containerd.internal.v1.opt"]\n' > containerd.toml
for driver in overlayfs native; do
  containerd -c containerd.toml -a /run/$driver.sock --state /run/containerd-$driver \
    --root "$PWD/containerd-$driver/var/lib/containerd" &
  ctr -a /run/$driver.sock -n k8s.io images import --snapshotter $driver image.tar
done
