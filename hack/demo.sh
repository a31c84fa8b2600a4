#!/bin/bash
# Demonstrates kubectl etcd on three real etcd processes or, with --lab, on a real three-node Kubernetes cluster.
# Installs what it needs (as root, on Debian 12, with or without Node), and explains each step. At a terminal, it ends
# with a shell that is connected to the cluster. Leaves nothing running unless you pass --keep; it then prints how to
# continue and how to clean up.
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
say "installing npm, the locked packages and Debian's etcd (quick if they are already there)"
hack/setup.sh
hack/node build.ts >/dev/null
etcd=$(hack/node test/lab/etcd-directory.ts)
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
  say "three real etcd processes, each with an agent, as on the nodes of a cluster"
  hack/local --tls "$work/cluster" >"$work/access" 2>"$work/local.log" &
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
say "is the file complete and undamaged?"
run kubectl-etcd snapshot verify demo.db

say "the proof: etcd's own tool restores it, and a new etcd serves it"
"$etcd/etcdutl" snapshot restore demo.db --data-dir restored --bump-revision 1000000 --mark-compacted 2>restore.log || { cat restore.log >&2; exit 1; }
read -r client_port peer_port < <("$root/hack/node" -e '
  const { createServer } = require("net");
  const servers = [0, 0].map(() => createServer().listen(0, "127.0.0.1"));
  setTimeout(() => { console.log(servers.map((server) => server.address().port).join(" ")); process.exit(); }, 50);')
"$etcd/etcd" --data-dir restored --listen-client-urls "http://127.0.0.1:$client_port" --advertise-client-urls "http://127.0.0.1:$client_port" \
  --listen-peer-urls "http://127.0.0.1:$peer_port" --log-level error 2>restored.log &
ours+=($!)
keys=0
for _ in $(seq 100); do
  keys=$("$etcd/etcdctl" --endpoints "http://127.0.0.1:$client_port" --dial-timeout 1s --command-timeout 2s get / --prefix --keys-only 2>/dev/null | grep -c . || true)
  [ "$keys" -gt 0 ] && break
  kill -0 "${ours[-1]}" 2>/dev/null || break
  sleep 0.1
done
if [ "$keys" -eq 0 ]; then cat restored.log >&2; echo "the restored etcd serves no keys" >&2; exit 1; fi
echo "restored: $keys keys served by a new etcd that knows nothing but this file"

if [ $lab = no ]; then
  say "and on a bad day: two of the three members die"
  for node in n2 n3; do kill -9 "$(sed -n 's/.*"pid": \([0-9]*\).*/\1/p' "cluster/$node/etcd.json")"; done
  sleep 2
  run kubectl-etcd status && exit 1 || [ $? = 4 ]
  say "exit code 4: quorum is lost, but a snapshot can still be saved"
  run kubectl-etcd snapshot save --node n1 survivor.db
  say "and the way back: restore this snapshot to all three at once"
  run kubectl-etcd restore survivor.db --yes --cluster-name local
  run kubectl-etcd status
fi
# The new etcd was only needed for this check.
kill "${ours[-1]}"

took="done in $((SECONDS - start)) s"
if [ $lab = yes ]; then way=KUBECONFIG=$KUBECONFIG end="$root/hack/lab down"
else way=KUBECTL_ETCD_ACCESS=$KUBECTL_ETCD_ACCESS end="kill ${ours[0]}"; fi
if [ $keep = yes ]; then
  say "$took; the cluster keeps running. To stop it: $end; rm -r $work"
  echo "export PATH=$root/dist:\$PATH $way"
  echo "kubectl etcd status"
elif [ -t 0 ] && [ -t 1 ]; then
  say "$took; press Enter for a shell to try it yourself: kill an etcd, then run kubectl etcd doctor. exit stops everything"
  # Without a user, nobody would ever exit the shell.
  if read -r -t 60; then "${SHELL:-bash}" || true; fi
else
  say "$took; everything it started is stopped. With --keep the cluster keeps running"
fi
