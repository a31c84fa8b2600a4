#!/bin/bash
# Restores a snapshot. Exit code 6 means "stopped half-way", so the operation that the error names is resumed.
# Usage: restore-playbook.sh CLUSTER SNAPSHOT
set -uo pipefail
confirm=(--yes --cluster-name "$1")

kubectl-etcd restore "$2" "${confirm[@]}" -o json >restore.json 2>restore.log
code=$?
if [ $code = 6 ]; then
  id=$(grep -oE 'operation resume r-[a-z0-9]+' restore.log | tail -1 | cut -d' ' -f3)
  echo "resuming $id"
  kubectl-etcd operation resume "$id" "${confirm[@]}" -o json >restore.json 2>>restore.log
  code=$?
fi
[ $code = 0 ] || { echo "the restore failed with $code: $(grep ^error restore.log | tail -1)" >&2; exit 1; }
[ "$(json .outcome <restore.json)" = done ] || { echo 'the restore is not done' >&2; exit 1; }

open=$(kubectl-etcd operation list -o json | json '.operations.filter((each) => each.open).length')
[ "$open" = 0 ] || { echo "$open operations are still open" >&2; exit 1; }
echo "restored $2"
