#!/bin/bash
# Shows a backup and a rescue on three real etcd processes. Needs Linux, npm and an etcd (see hack/find-etcd), but no
# root. With --lab, it shows the installation and a backup on a real Kubernetes cluster, and needs root on Debian 12.
# At a terminal, it ends with a shell that is connected to the cluster. Leaves nothing running unless you pass --keep.
set -euo pipefail
cd "$(dirname "$(readlink -f "$0")")/.."
root=$PWD
lab=no keep=no
for word; do
  case $word in --lab) lab=yes ;; --keep) keep=yes ;; *) echo "usage: hack/demo.sh [--lab] [--keep]" >&2; exit 2 ;; esac
done

if [ -t 1 ] && [ -z "${NO_COLOR-}" ]; then bold=$'\033[1m' plain=$'\033[0m'; else bold='' plain=''; fi
say() { printf '\n# %s\n' "$*"; }
run() { # COMMAND...: shows a line as a person would type it, and runs it
  local line="$*"
  printf '%s$ %s%s\n' "$bold" "${line/#kubectl-etcd/kubectl etcd}" "$plain"
  "$@"
}

if [ "$(uname)" != Linux ]; then echo "error: the demo needs Linux, because the agents run only there" >&2; exit 1; fi

if [ $lab = yes ] && [ -z "${KUBECTL_ETCD_DEMO_CLOSED-}" ]; then
  hack/setup.sh
  KUBECTL_ETCD_DEMO_CLOSED=yes exec hack/closed-network hack/demo.sh "$@"
fi

work=$(mktemp -d /tmp/kubectl-etcd-demo.XXXXXX)
ours=() lab_ours=no
finish() {
  local code=$?
  trap - EXIT INT TERM HUP
  [ $keep$code != yes0 ] || exit 0
  # Local mode stops its own etcds and agents. Wait for it, so that nothing is left running when this returns.
  for pid in "${ours[@]}"; do kill "$pid" 2>/dev/null || true; done
  for pid in "${ours[@]}"; do wait "$pid" 2>/dev/null || true; done
  if [ $lab_ours = yes ]; then "$root/hack/lab" down || true; fi
  rm -rf "$work"
  [ $code = 0 ] || echo "the demo failed ($code)" >&2
  exit $code
}
trap finish EXIT
# An interrupted wait must still run `finish`, and exit with the signal's code.
trap 'exit 130' INT
trap 'exit 143' TERM HUP

start=$SECONDS
say "build the plugin and find an etcd"
hack/setup.sh
hack/node build.ts >/dev/null
export PATH="$PWD/dist:$PATH"
unset KUBECTL_ETCD_ACCESS

if [ $lab = yes ]; then
  if hack/lab status >/dev/null 2>&1; then
    say "the lab is up, a real Kubernetes cluster with three control-plane nodes; it stays up, with the agents in it"
  else
    say "the lab: a real Kubernetes cluster of three control-plane nodes on this machine"
    lab_ours=yes
    hack/lab up
  fi
  export KUBECONFIG; KUBECONFIG=$(hack/lab kubeconfig)
  # Keep the access file that install writes apart from the user's own.
  export HOME=$work
  say "an agent on every control-plane node"
  run kubectl-etcd install --name demo
else
  etcd=$(hack/find-etcd)
  say "three real etcd processes, each with an agent, as on the nodes of a cluster"
  KUBECTL_ETCD_TEST_ETCD=$etcd hack/local --tls "$work/cluster" >"$work/access" 2>"$work/local.log" &
  ours+=($!)
  until [ -s "$work/access" ]; do
    kill -0 "${ours[0]}" 2>/dev/null || { cat "$work/local.log" >&2; exit 1; }
    sleep 0.1
  done
  export KUBECTL_ETCD_ACCESS; KUBECTL_ETCD_ACCESS=$(cat "$work/access")
  client=$(sed -n 's/.*--listen-client-urls=\([^"]*\)".*/\1/p' "$work/cluster/n1/etcd.json")
  # Use one transaction: starting etcdctl a hundred times would take longer than the rest of the demo.
  { echo; for key in $(seq 100); do echo "put /demo/$key \"written before the snapshot\""; done; echo; echo; } |
    "$etcd/etcdctl" --endpoints "$client" txn >/dev/null
fi

say "is etcd healthy, and how many members can it lose?"
run kubectl-etcd status
say "save a snapshot from a follower, with every acknowledged write"
cd "$work"
run kubectl-etcd snapshot save demo.db
say "does it restore? A drill starts a scratch etcd on it"
run kubectl-etcd drill demo.db

if [ $lab = no ]; then
  say "one more key, which the snapshot doesn't have"
  "$etcd/etcdctl" --endpoints "$client" put /demo/latest "written after the snapshot" >/dev/null
  before=$("$etcd/etcdctl" --endpoints "$client" get /demo/ --prefix)

  say "a bad night: all three members crash, and their databases are corrupt"
  for node in n3 n2 n1; do kill -9 "$(sed -n 's/.*"pid": \([0-9]*\).*/\1/p' "cluster/$node/etcd.json")"; done
  sleep 1
  for node in n1 n2 n3; do dd if=/dev/zero of="cluster/$node/data/member/snap/db" bs=8k count=1 conv=notrunc 2>/dev/null; done
  run kubectl-etcd status && exit 1 || [ $? = 4 ]
  say "the rescue; without --yes, it would ask before each repair"
  # Exit code 3 means that only warnings are left, for example about this machine's disk.
  run kubectl-etcd doctor --fix --yes --cluster-name local || [ $? = 3 ]
  run kubectl-etcd status
  [ "$("$etcd/etcdctl" --endpoints "$client" get /demo/ --prefix)" = "$before" ]
  say "etcdctl confirms that all 101 keys are back, including the one written after the snapshot"
fi

took="done in $((SECONDS - start)) s"
if [ $lab = yes ]; then way=KUBECONFIG=$KUBECONFIG end="$root/hack/lab down"
else way=KUBECTL_ETCD_ACCESS=$KUBECTL_ETCD_ACCESS end="kill ${ours[0]}"; fi
if [ $keep = yes ]; then
  say "$took; the cluster keeps running. To stop it: $end; rm -r $work"
  [ $lab = no ] || echo "$root/hack/closed-network bash"
  echo "export PATH=$root/dist:\$PATH $way"
  echo "kubectl etcd status"
elif [ -t 0 ] && [ -t 1 ]; then
  say "$took; press Enter for a shell to try it yourself: kill an etcd, then run kubectl etcd doctor. exit stops everything"
  # Without a user, nobody would ever exit the shell.
  if read -r -t 60; then "${SHELL:-bash}" || true; fi
else
  say "$took; everything it started is stopped. With --keep the cluster keeps running"
fi
