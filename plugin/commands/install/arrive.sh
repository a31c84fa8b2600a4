# Installs the agent's program on a node that may have nothing of ours yet. This is the remote end of deliver.ts, and
# talks to it over standard input and output. However it is interrupted, the program's folder is either complete or
# absent. Arguments: the folder of programs, and this program's name.
set -eu
export PATH=/usr/sbin:/usr/bin:/sbin:/bin LC_ALL=C
unset HOME XDG_CACHE_HOME NODE_OPTIONS
umask 022
mkdir -p "$1"
cd "$1"
name=$2 arriving=
trap 'code=$?; [ -z "$arriving" ] || rm -rf "$arriving"; exit $code' EXIT
trap 'exit 1' HUP INT TERM PIPE

is() { echo "$2  $1" | sha256sum -c - > /dev/null 2>&1; }
whole() { [ -d "$1" ] && (cd "$1" && is SHA256SUMS "$list" && sha256sum -c SHA256SUMS > /dev/null 2>&1); }
# With the host's libraries, or else with ours, as the launcher does.
starts() {
  if "$1/node" --version > /dev/null 2>&1; then return; fi
  for loader in "$1"/lib/ld-linux-*; do
    if [ -f "$loader" ]; then "$loader" --library-path "$1/lib" "$1/node" --version > /dev/null; return; fi
  done
  echo 'Node.js does not start, and this plugin was built without libraries for older hosts; a release archive has them' >&2
  "$1/node" --version > /dev/null
}

# Clean up after transfers that were killed.
for left in .arriving.*; do
  if [ -d "$left" ] && ! kill -0 "${left##*.}" 2> /dev/null; then rm -rf "$left"; fi
done

echo "machine $(uname -m)"
read -r list node
if whole "$name"; then
  echo there
else
  arriving=.arriving.$$ wanted=all
  mkdir "$arriving"
  # Node.js is the largest part, so reuse the previous version's if it matches.
  for other in [0-9]*/node; do
    if is "$other" "$node" && ln "$other" "$arriving/node"; then wanted=rest; break; fi
  done
  echo "$wanted"
  read -r bytes
  head -c "$bytes" | tar -xzf - -C "$arriving"
  whole "$arriving" || { echo 'it did not arrive as it was sent' >&2; exit 1; }
  starts "$arriving"
  rm -rf "$name"
  mv "$arriving" "$name"
  arriving=
  echo arrived
fi
# Exiting first could cut off the output.
read -r _ || :
