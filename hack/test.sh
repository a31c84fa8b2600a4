#!/bin/sh
# Runs a tier of the checks and tests. To run single files or folders, use `npx jest PATH`.
set -u
cd "$(dirname "$(readlink -f "$0")")/.." || exit

usage='usage: hack/test.sh [--integration | --lab | --timed]
       hack/test.sh --release | --all [--shard N/M | FILE...] [--pending]
  (nothing)      types, format, the quick unit tests, and one story on real etcds; needs no root
  --integration  adds lint, the slow unit tests, the quick integration tests and the compatibility check; needs root on Debian 12
  --lab          adds those and a restore on a real Kubernetes cluster
  --timed        a benchmark for an idle machine: runs the files that have time limits one by one, and enforces the limits
  --release      every file but the quick unit tests, and only some cases of the long files of the lab; takes hours,
                 records each result in test/release-run.txt, and plays only what has not passed on this code
  --all          the same with every file and every case, and five stories on Kubernetes 1.20
  FILE...        plays only these files, even if they have passed
  --shard N/M    plays only the files of that shard of Jest
  --pending      only lists what would be played, and exits with 1 unless that is nothing'

case "$*" in
  '' | --integration | --lab | --timed | --release | --all | '--release '* | '--all '*) ;;
  -h | --help) echo "$usage" && exit ;;
  *) echo "$usage" >&2 && exit 2 ;;
esac

hack/setup.sh || exit
export PATH="$PWD/node_modules/.bin:$PATH" KUBECTL_ETCD_TEST_ALL=no KUBECTL_ETCD_TEST_TIMED=no
case ${1-} in --release | --all) exec node hack/release-run.ts "$@" ;; esac
reports=.test-reports
rm -rf $reports && mkdir $reports || exit

# step NAME COMMAND...: runs the command, and leaves its result for the summary.
step() (
  name=$1 began=$(date +%s) result=FAILED
  shift
  echo "$name ..."
  echo $result > "$reports/$name.txt"
  "$@" < /dev/null && result=ok
  echo $result > "$reports/$name.txt"
  echo "$result: $name ($(($(date +%s) - began)) s)"
  [ $result = ok ]
)

# tests NAME JEST-ARGUMENT...
tests() (
  name=$1
  shift
  step "$name" jest --json --outputFile="$reports/$name.json" "$@"
)

left_out() { echo "NOT TESTED: $1" | tee -a $reports/left-out; }

# Runs two functions at once. Unlike a background job, a pipeline also ends on Ctrl-C.
together() { "$1" >&2 | "$2"; }

quick='--testPathIgnorePatterns=[.]slow[.]'
# These files sweep over many commands or set-ups. CI has no time for them, so only the release run plays them.
no_sweeps='--testPathIgnorePatterns=/(every-command|endpoints|collisions|setups|life.conda|generated-disasters).test.ts$'

format_and_types() {
  step format oxfmt --check
  # The tests keep the other cores busy, and one thread needs less CPU time in all.
  step types tsc -p . --singleThreaded
}

first_tier_tests() {
  if [ "$(uname)" != Linux ]; then
    left_out 'the agent and the built program, which need Linux'
    tests 'unit tests' "$quick" --selectProjects unit
  elif node test/lab/fetch-etcd.ts 3.5; then
    tests 'unit tests' "$quick" --selectProjects unit story
  else
    left_out 'the built program, which needs an etcd (set KUBECTL_ETCD_TEST_ETCD to its folder)'
    tests 'unit tests' "$quick" --selectProjects unit
  fi
}

# The set-up of Jest's projects would fetch these too, but with the cores idle.
fetch_programs() {
  step 'etcd is fetched' node test/lab/fetch-etcd.ts
  command -v micromamba > /dev/null || return 0
  step 'Kubernetes is fetched' node test/lab/fetch-kubernetes.ts
  step 'Helm is fetched' node test/lab/fetch-helm.ts
}

all_checks() {
  fetch_programs
  format_and_types
  step lint oxlint
  step imports depcruise core agent plugin
  step 'no unused code' knip --no-progress
  step 'promises are observed' node hack/unobserved-promises.ts
}

all_unit_tests() { tests 'unit tests' --selectProjects unit story; }

compatibility() { step 'compatible with the released versions' test/released/check --quick; }

second_tier() {
  together all_checks all_unit_tests
  if command -v micromamba > /dev/null; then
    tests 'integration tests' "$quick" "$no_sweeps" --selectProjects integration conda
  else
    left_out 'the files *.conda.test.ts, which need micromamba; the lab has Kubernetes 1.20'
    tests 'integration tests' "$quick" "$no_sweeps" --selectProjects integration
  fi
}

# The files share one lab, in this order. Each has a process of its own, because the watchdog may kill it.
on_lab() {
  if step 'lab is up' hack/lab up; then
    for file; do tests "$(basename "$file")" --selectProjects e2e --runTestsByPath "$file"; done
  fi
  step 'lab is down' hack/lab down
}

# On a new machine the preparation takes minutes, mostly on one core.
restore_on_lab() {
  step 'lab is prepared' hack/lab prepare 3
  on_lab test/e2e/closed-network.test.ts test/e2e/restore.test.ts
}

run_tier() {
  step build node build.ts || return
  # An interrupted run may have left a lab behind. It would slow every test down, and may have the wrong shape.
  case $1 in --lab | --timed) step 'no lab is left over' hack/lab down || return ;; esac
  case $1 in
    '') together format_and_types first_tier_tests ;;
    --integration)
      second_tier
      compatibility
      ;;
    --lab)
      second_tier
      together restore_on_lab compatibility
      ;;
    --timed)
      KUBECTL_ETCD_TEST_ALL=yes KUBECTL_ETCD_TEST_TIMED=yes
      # shellcheck disable=SC2046 # The paths have no spaces.
      tests 'integration tests' --runInBand $(git grep -l 'expectInTime(' 'test/integration/*.test.ts')
      # shellcheck disable=SC2046
      on_lab $(git grep -l 'expectInTime(' 'test/e2e/*.test.ts')
      ;;
  esac
}

run_tier "$*"
exec node hack/test-summary.ts $reports
