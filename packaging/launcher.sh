#!/bin/sh
# Starts the program of the same name next to this file, with a recent enough Node. Uses shell builtins where possible:
# a broken node may have little else, and every extra process adds to the start-up time.
set -u

self=$0
case $self in
*/*) ;;
*) self=$(command -v -- "$self") ;;
esac
# kubectl finds plugins on PATH, where krew puts a symlink. Follow it to find the program's files.
hops=0 tool=
while [ -L "$self" ] && [ "$hops" -lt 40 ]; do
  # Through a link with one of these names, the plugin stands in for that tool.
  case ${self##*/} in
  etcdctl | etcdctl.exe) tool=${tool:-etcdctl} ;;
  etcdutl | etcdutl.exe) tool=${tool:-etcdutl} ;;
  esac
  target=$(PATH="${PATH:-}:/usr/bin:/bin" readlink "$self") || exit 1
  case $target in
  /*) self=$target ;;
  *) self=${self%/*}/$target ;;
  esac
  hops=$((hops + 1))
done
here=$(CDPATH='' cd -- "${self%/*}" && pwd -P) || exit 1
name=${self##*/}
# kubectl runs the plugin under this name for shell completion.
case $name in
kubectl_complete-*) name=kubectl-${name#kubectl_complete-} && set -- __complete "$@" ;;
kubectl-etcd) [ -z "$tool" ] || set -- "__$tool" "$@" ;;
esac
# In dist/ and in archives, everything but the command is in a subfolder, so that adding the folder to PATH exposes
# nothing else.
[ -f "$here/$name.cjs" ] || here=$here/program

# Node's compile cache speeds up later starts. Node runs cached code without checking it, so never use another user's
# directory: under sudo, root may keep the caller's HOME.
if [ -z "${NODE_COMPILE_CACHE:-}" ]; then
  case ${XDG_CACHE_HOME:-}:${HOME:-} in
  /*) home=$XDG_CACHE_HOME cache=$XDG_CACHE_HOME/kubectl-etcd ;;
  *:/?*) home=$HOME cache=$HOME/.cache/kubectl-etcd ;;
  *) home= ;;
  esac
  while [ -n "$home" ] && [ ! -e "$home" ]; do home=${home%/*}; done
  if [ -O "$home" ] && { [ -O "$cache" ] || [ ! -e "$cache" ]; }; then export NODE_COMPILE_CACHE="$cache"; fi
fi

# V8 frees buffers only when its young generation fills up, however large they are. A small young generation keeps a
# stream of gigabytes under 150 MB instead of 180. The smallest size slows short commands by 10%, so the plugin gets a
# larger one from the start.
words="$* "
case $name in *-agent) space=1 ;; *) space=4 ;; esac
set -- --max-semi-space-size=$space --min-semi-space-size=$space "$here/$name.cjs" "$@"
# On a large machine V8 also lets the old generation grow to four times its live size between collections. With a limit,
# it collects much sooner. The agent's limit is twenty times what it needs, and is the same as in the manifests. The
# plugin may hold a whole namespace in memory, so it gets slower growth instead of a limit. That flag disables the code
# cache of Node's own modules, so commands that hold little data start without it.
case $name:$words in
kubectl-etcd-agent:*) set -- --max-old-space-size=512 "$@" ;;
*--fix* | "$name:__etcdctl "*snapshot*) set -- --heap-growing-percent=30 "$@" ;;
"$name:status "* | "$name:doctor "* | "$name:version "* | "$name:__complete "* | "$name:__etcdctl "*) ;;
*) set -- --heap-growing-percent=30 "$@" ;;
esac
# With so small a young generation, V8 mistakes the objects of a database scan for long-lived ones. It would allocate
# them in the old generation, where they pile up.
case $name:$words in "kubectl-etcd-agent:serve "*) set -- --no-allocation-site-pretenuring "$@" ;; esac

# Threads for file I/O, DNS and compression. A call to a dead network file system blocks one forever, and with the
# default of four an agent could soon be unable to write its journal. This must be set before Node starts; the manifests
# set it where Node is started without this script.
# Also make the C library return large buffers to the system. By default it keeps 80 MB after a 1 GB upload over SSH.
# It may reuse a transfer's 1 MiB blocks: mapping each afresh costs as much as decompressing it.
case $name in
*-agent)
  export UV_THREADPOOL_SIZE="${UV_THREADPOOL_SIZE:-16}"
  export MALLOC_ARENA_MAX=2 MALLOC_MMAP_THRESHOLD_=2097152 MALLOC_TRIM_THRESHOLD_=131072
  ;;
esac

# On a node, the program comes with the libraries that its Node was built with. Use them only if Node can't start with
# the host's own, because the host has an older or a different C library.
if [ -d "$here/lib" ] && [ -f "$here/node" ] && ! "$here/node" --version >/dev/null 2>&1; then
  for loader in "$here"/lib/ld-linux-*.so.*; do
    if [ -x "$loader" ]; then exec "$loader" --library-path "$here/lib" "$here/node" "$@"; fi
  done
fi

# In an archive or on a node, Node is next to the program.
if [ -f "$here/node" ] && [ -x "$here/node" ]; then exec "$here/node" "$@"; fi

# In a checkout or an npm install, use the Node package that npm chose. It may not run here: a Mac can share its
# checkout with a Linux container.
for bin in "$here"/../../node_modules/node-*64/bin "$here"/../../../../node_modules/node-*64/bin; do
  for node in "$bin/node" "$bin/node.exe"; do
    if [ -f "$node" ] && "$node" --version >/dev/null 2>&1; then exec "$node" "$@"; fi
  done
done

if ! node=$(command -v node); then
  echo "$name: needs Node.js 24 or newer, and there is no node on PATH; install it, or use the archive, which brings its own" >&2
  exit 1
fi
version=$("$node" --version) || version=unknown
number=${version#v}
major=${number%%.*}
case $major in
'' | *[!0-9]*) major=0 ;;
esac
if [ "$major" -lt 24 ]; then
  echo "$name: needs Node.js 24 or newer, and $node is $version; install a newer one, or use the archive, which brings its own" >&2
  exit 1
fi
exec "$node" "$@"
