# Reports what this machine has for running a control plane, as "FACT VALUE" lines. Changes nothing. Arguments: the host
# of the API servers, etcd's data directory, the files to look for and the static pods' mounts (one on each line), and
# the programs to look for.
set -u
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/opt/bin LC_ALL=C
say() { [ -z "$2" ] || printf '%s %s\n' "$1" "$2"; }
each() { while read -r line; do say "$1" "$line"; done; }

say name "$(hostname | tr '[:upper:]' '[:lower:]')"
say time "$(date +%s)"
ip -o address show scope global 2> /dev/null | awk '!/ (temporary|dadfailed) / { print $4, $2 }' | each address
ip -o link show 2> /dev/null | awk '{ sub("[@:].*", "", $2); print $2 }' | each link
{ ip route show default; ip -6 route show default; } 2> /dev/null | sed -n 's/.* dev \([^ ]*\).*/\1/p' | each gateway
# sudo hides SSH_CONNECTION, but a parent process still has it.
pid=$$
while [ "${pid:-0}" -gt 1 ]; do
  tr '\0' '\n' < "/proc/$pid/environ" | awk '/^SSH_CONNECTION=/ { print $3 }'
  pid=$(awk '$1 == "PPid:" { print $2 }' "/proc/$pid/status")
done 2> /dev/null | each login
! systemctl is-active --quiet systemd-resolved 2> /dev/null || say resolvconf /run/systemd/resolve/resolv.conf
say kubelet "$(kubelet --version 2> /dev/null | awk '{ print $2 }')"
say kubeadm "$(kubeadm version -o short 2> /dev/null)"
for socket in /run/containerd/containerd.sock /run/crio/crio.sock /run/cri-dockerd.sock; do
  [ ! -S "$socket" ] || say runtime "$socket"
done
[ ! -S /run/docker.sock ] || say docker yes
for file in /var/lib/kubelet/config.json /root/.docker/config.json /.docker/config.json; do
  [ ! -s $file ] || say registrylogin yes
done
say forwarding4 "$(cat /proc/sys/net/ipv4/ip_forward 2> /dev/null)"
say forwarding6 "$(cat /proc/sys/net/ipv6/conf/all/forwarding 2> /dev/null)"
# The values that a kubelet with protectKernelDefaults insists on.
for wanted in vm.overcommit_memory=1 vm.panic_on_oom=0 kernel.panic=10 kernel.panic_on_oops=1 \
  kernel.keys.root_maxkeys=1000000 kernel.keys.root_maxbytes=25000000; do
  actual=$(cat "/proc/sys/$(echo "${wanted%=*}" | tr . /)" 2> /dev/null) || continue
  [ "$actual" = "${wanted#*=}" ] || say sysctl $wanted
done
say bridgefilter "$(cat /proc/sys/net/bridge/bridge-nf-call-iptables 2> /dev/null)"
# Listening sockets, by their port in hexadecimal.
cat /proc/net/tcp /proc/net/tcp6 2> /dev/null | awk '$4 == "0A" { sub(".*:", "", $2); print $2 }' | sort -u | each port
awk 'NR > 1 { print $1 }' /proc/swaps | each swap
say free "$(df -Pk /var/lib | awk 'NR == 2 { print $4 }')"
df -Pi /var/lib 2> /dev/null | awk 'NR == 2 && $2 > 0 { print $4 }' | each inodes
[ ! -d /var/lib/etcd ] || say datafree "$(df -Pk /var/lib/etcd | awk 'NR == 2 { print $4 }')"
for folder in /etc/kubernetes/manifests /etc/kubernetes/pki /var/lib/etcd /var/lib/kubelet /var/lib/kubectl-etcd; do
  while [ ! -e "$folder" ]; do folder=$(dirname "$folder"); done
  [ "$(id -u)" != 0 ] || [ -w "$folder" ] || echo "$folder"
done | sort -u | each readonly
# Options can hold passwords, so only "noauto" is passed on.
awk '$1 !~ /^#/ && NF > 1 { print "disk", $2, "type", ("," $4 ",") ~ /,noauto,/ ? "noauto" : "auto" }' /etc/fstab 2> /dev/null | each fstab
awk '$5 !~ "^/(run|proc|sys|var/lib/kubelet)/" { print $1, $2, $3, $4, $5 }' /proc/self/mountinfo | each mount
say datadir "$(readlink -m "$2" 2> /dev/null || echo "$2")"
for left in /etc/kubernetes/manifests/* "$2/member"; do
  [ ! -e "$left" ] || say left "$left"
done
parked=/etc/kubernetes/kubectl-etcd/rebuild
! ls $parked/kube-apiserver.* > /dev/null 2>&1 || say begun "$(cat $parked/ready 2> /dev/null || echo half)"
[ ! -e $parked/rehearsal ] || say rehearsal yes
[ ! -e /var/lib/kubectl-etcd/access/ca.crt ] || say agentkeys yes
# The link in /usr/local/bin is missing where /usr is read-only.
plugin=/var/lib/kubectl-etcd/program/current/kubectl-etcd
[ ! -x $plugin ] || say operations "$(timeout 20 $plugin operation list -o json 2> /dev/null < /dev/null | tr -d '\n')"
case $1 in
  *:*) say endpoint "$1" ;;
  *) getent ahosts "$1" | awk '{ print $1 }' | sort -u | each endpoint ;;
esac
[ ! -e /etc/kubernetes/kubelet.conf ] || say joined yes
printf '%s\n' "$3" | while read -r path; do [ -n "$(ls -A "$path" 2> /dev/null)" ] || say nofile "$path"; done
printf '%s\n' "$4" | while read -r path; do
  folder=$path
  while [ ! -e "$folder" ]; do folder=$(dirname "$folder"); done
  [ "$folder" = "$path" ] || [ -w "$folder" ] || say uncreatable "$path"
done
shift 4
for program in "$@"; do
  command -v "$program" > /dev/null && [ -x "$(command -v "$program")" ] || say absent "$program"
done
