# Copies the agent's program to a new control-plane node from another node's pod, with this node's own kubectl and
# administrator's kubeconfig. Runs in a waiting pod (without-image.yaml) for automatic enrollment. The other pods are
# not trusted: any node with a control-plane label has one. Arguments: the folder of programs, this program's name, and
# for each architecture MACHINE:SHA256 of its checksum list. Kubernetes would turn a double dollar sign into a single one.
set -eu
programs=$1 name=$2 list= host=$KUBECTL_ETCD_HOST_ROOT
shift 2
fail() { echo "cannot copy the program from another node: $1" >&2; exit 1; }

# Leave it to an install that is sending the program (arrive.sh).
for each in "$programs"/.arriving.[0-9]*; do
  if kill -0 "${each##*.}" 2> /dev/null; then exit 0; fi
done
for each in "$@"; do
  if [ "${each%:*}" = "$(uname -m)" ]; then list=${each#*:}; fi
done
[ -n "$list" ] || fail "there was no $(uname -m) node at the last install"
for kubeconfig in /etc/kubernetes/admin.conf /etc/rancher/rke2/rke2.yaml /etc/rancher/k3s/k3s.yaml ''; do
  if [ -f "$host$kubeconfig" ]; then break; fi
done
[ -n "$kubeconfig" ] || fail "this node has no administrator's kubeconfig"

# An install that arrives meanwhile deletes this folder, and takes over.
work=$programs/.arriving.fetch
trap 'rm -rf "$work"' EXIT
# Otherwise kubectl would create it for its cache, readable only by root.
mkdir -p "$programs"
kubectl() {
  PATH=$PATH:/usr/local/bin:/opt/bin:/var/lib/rancher/rke2/bin timeout 180 chroot "$host" kubectl \
    --kubeconfig "$kubeconfig" --cache-dir "$work/cache" --namespace kubectl-etcd "$@" < /dev/null
}
# Prints the sizes of all listed files, then their contents.
send='cd "$1" && set -- $(cut -c 67- SHA256SUMS) && stat -c %s "$@" && cat "$@"'

# Takes file names only from the verified list, and no archive, so the other pod can't write anywhere else.
fetch_from() (
  rm -rf "$work" && mkdir -p "$work/program" && cd "$work/program" || exit
  kubectl exec "$1" -- cat "$programs/$name/SHA256SUMS" 2> ../errors | head -c 1000000 > SHA256SUMS
  echo "$list  SHA256SUMS" | sha256sum -c - > /dev/null 2>&1 || { cat ../errors >&2; exit 1; }
  kubectl exec "$1" -- /bin/sh -c "$send" sh "$programs/$name" | head -c 400000000 > ../files
  exec 3< ../files
  set --
  while read -r _; do
    read -r size <&3 || exit
    case $size in '' | *[!0-9]* | ??????????*) exit 1 ;; esac
    set -- "$@" "$size"
  done < SHA256SUMS
  while read -r _ file; do
    case $file in */*) [ -d "${file%/*}" ] || mkdir "${file%/*}" ;; esac
    if [ "$1" != 0 ]; then dd bs="$1" count=1 <&3 2> /dev/null; fi > "$file"
    shift
  done < SHA256SUMS
  sha256sum -c SHA256SUMS > /dev/null 2>&1 && chmod -R 755 .
)

pods=$(kubectl get pods --selector "kubectl-etcd.io/program=$name" --field-selector "spec.nodeName!=$NODE_NAME" -o name) ||
  fail "kubectl does not work on this node"
for pod in $pods; do
  [ ! -e "$programs/$name" ] || exit 0
  fetch_from "$pod" || continue
  [ -e "$programs/$name" ] || mv "$work/program" "$programs/$name"
  echo "copied the program from $pod"
  exit 0
done
fail 'no other pod has it'
