#!/bin/sh
# Installs whatever is missing: npm (as root on Debian) and the packages in the lock file, including Node 24. Quick if
# everything is already installed. Retries for a few minutes if a registry doesn't respond.
set -eu
cd "$(dirname "$(readlink -f "$0")")/.."

# patiently WHAT FROM COMMAND...: runs the command with retries, and prints what it is waiting for.
patiently() {
  what=$1 from=$2
  shift 2
  echo "$what ..." >&2
  for pause in ${KUBECTL_ETCD_SETUP_PAUSES-5 15 45 90} none; do
    "$@" >&2 & command=$!
    (
      waited=0
      # A leftover sleep must not keep the output pipe open.
      while sleep 30 > /dev/null 2>&1; do
        waited=$((waited + 30))
        echo "$what: waiting for $from ($waited s)" >&2
      done
    ) & clock=$!
    code=0
    wait $command || code=$?
    kill $clock 2> /dev/null || true
    wait $clock 2> /dev/null || true
    [ $code != 0 ] || return 0
    [ "$pause" != none ] || break
    echo "$what: the download from $from failed; trying again in $pause s" >&2
    sleep "$pause"
  done
  echo "error: $what: $from does not answer, or refuses; try again later" >&2
  return 1
}

if ! command -v npm > /dev/null 2>&1; then
  if [ "$(id -u)" != 0 ] || ! command -v apt-get > /dev/null 2>&1; then
    echo "error: npm is not on your PATH; install Node.js 18 or later with npm, and try again" >&2
    exit 1
  fi
  export DEBIAN_FRONTEND=noninteractive
  patiently "updating Debian's package lists" "Debian's mirror" apt-get -qq update
  patiently "installing npm from Debian's packages" "Debian's mirror" \
    apt-get -qq -y -o Dpkg::Use-Pty=0 install --no-install-recommends npm ca-certificates
fi
# npm writes this file last. If it is missing or older than the lock file, install again.
if [ ! -e node_modules/.package-lock.json ] || [ package-lock.json -nt node_modules/.package-lock.json ]; then
  # Node 24 is one of the packages, so the version that npm runs on doesn't matter. Hide npm's warnings about it.
  patiently "installing the packages of the lock file" "npm's registry $(npm config get registry)" \
    npm ci --no-audit --no-fund --loglevel=error
  touch node_modules/.package-lock.json
fi
