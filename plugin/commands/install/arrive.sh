# Puts the program of the agents onto the disk of a node, on which nothing of ours need be yet: the far end of deliver.ts, over standard input and output. Whatever
# happens to it, under its name there is a whole program or none. Arguments: the folder of programs, and the name of this one.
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
  # Node.js is most of it, and the one of the last version may do.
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
# Output can be cut off when this ends first.
read -r _ || :
