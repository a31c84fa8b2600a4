#!/bin/bash
# A cron job that saves a snapshot to a folder, verifies it, and only then deletes all but the newest two.
# Usage: nightly-backup.sh CLUSTER FOLDER
set -euo pipefail
store=$2

# 3 means that the cluster needs attention, which is no reason to go without a backup.
kubectl-etcd status -o json >status.json || [ $? = 3 ]

name=$(kubectl-etcd snapshot save --store "$store" --compress zstd -o json | json .stored.name)
sound=$(kubectl-etcd snapshot verify "$store/$name" -o json | json .sound)
[ "$sound" = true ] || { echo "$name is damaged" >&2; exit 1; }

kubectl-etcd snapshot prune "$store" --keep-last 2 --yes --cluster-name "$1" -o json >prune.json
kubectl-etcd snapshot list "$store" -o json >list.json
json '.snapshots.map((each) => each.name).join("\n")' <list.json | grep -xF "$name" >/dev/null
echo "saved $name, deleted $(json .deleted.length <prune.json), kept $(json .snapshots.length <list.json)"
