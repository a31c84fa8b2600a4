#!/bin/bash
# A cron job that lets doctor repair what it can, and fails if a certificate then has less than 30 days left.
# Usage: nightly-doctor.sh CLUSTER
set -uo pipefail

kubectl-etcd doctor --fix --yes --cluster-name "$1" -o json >doctor.json 2>doctor.log
code=$?
json '.ran.map((each) => "ran " + each.args.join(" ")).join("\n")' <doctor.json
[ $code = 0 ] || { echo "doctor exited with $code: $(json '.findings.map((each) => each.rule).join()' <doctor.json)" >&2; exit 1; }

days=$(kubectl-etcd certs check -o json | json '.certificates.reduce((least, each) => Math.min(least, each.daysLeft), Infinity)')
[ "$days" -ge 30 ] || { echo "a certificate expires in $days days" >&2; exit 1; }
