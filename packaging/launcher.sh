#!/bin/sh
# Starts the program of the same name that lies beside this file, with a Node that is new enough. Only the shell's own words are used where
# that is possible: on a broken node little else may be left, and every process started here is time a person waits.
set -u

self=$0
case $self in
*/*) ;;
*) self=$(command -v -- "$self") ;;
esac
# kubectl finds plugins by name on PATH, and krew puts a link there: what belongs to the program lies where the link leads.
hops=0
while [ -L "$self" ] && [ "$hops" -lt 40 ]; do
  target=$(PATH="${PATH:-}:/usr/bin:/bin" readlink "$self") || exit 1
  case $target in
  /*) self=$target ;;
  *) self=${self%/*}/$target ;;
  esac
  hops=$((hops + 1))
done
here=$(CDPATH='' cd -- "${self%/*}" && pwd -P) || exit 1
name=${self##*/}
# By this name kubectl asks its plugins what may follow on the command line.
case $name in
kubectl_complete-*) name=kubectl-${name#kubectl_complete-} && set -- __complete "$@" ;;
esac
# In dist/ and in an archive the command lies alone, so that a PATH with its folder has no other file of ours, and everything else in a folder below.
[ -f "$here/$name.cjs" ] || here=$here/program

# Node's compile cache speeds up later starts. Node runs the cached code as it finds it, so never use another user's directory: under sudo, root may
# keep the caller's HOME.
if [ -z "${NODE_COMPILE_CACHE:-}" ]; then
  case ${XDG_CACHE_HOME:-}:${HOME:-} in
  /*) home=$XDG_CACHE_HOME cache=$XDG_CACHE_HOME/kubectl-etcd ;;
  *:/?*) home=$HOME cache=$HOME/.cache/kubectl-etcd ;;
  *) home= ;;
  esac
  while [ -n "$home" ] && [ ! -e "$home" ]; do home=${home%/*}; done
  if [ -O "$home" ] && { [ -O "$cache" ] || [ ! -e "$cache" ]; }; then export NODE_COMPILE_CACHE="$cache"; fi
fi

# Buffers wait for V8's small collections, which come with the filling of its young space, whatever the size of the buffers: a small one keeps
# a stream of gigabytes under 150 MB instead of 180. A command that only asks for something takes a tenth longer with the smallest, so the plugin has more, and
# has it at once.
case $name in *-agent) space=1 ;; *) space=4 ;; esac
set -- --max-semi-space-size=$space --min-semi-space-size=$space "$here/$name.cjs" "$@"

# Threads for files, names and compression. A call to a network file system whose server has gone holds one for ever, and with four of them an agent
# could not write a journal any more. It has to be said before Node starts; the manifests say it for where Node is started without this file.
# And the C library is to give large buffers back to the system: by itself it keeps ever larger ones, 80 MB after a gigabyte onto an SSH server.
case $name in
*-agent)
  export UV_THREADPOOL_SIZE="${UV_THREADPOOL_SIZE:-16}"
  export MALLOC_ARENA_MAX=2 MALLOC_MMAP_THRESHOLD_=131072 MALLOC_TRIM_THRESHOLD_=131072
  ;;
esac

# On the disk of a node, with the libraries that this Node was built with: the host's own serve if Node starts with them, else these. Older
# hosts have an older C library, and some have another one.
if [ -d "$here/lib" ] && ! "$here/node" --version >/dev/null 2>&1; then
  for loader in "$here"/lib/ld-linux-*.so.*; do
    if [ -x "$loader" ]; then exec "$loader" --library-path "$here/lib" "$here/node" "$@"; fi
  done
fi

# Beside the program: an archive or a node's disk. In the checkout, and where npm has installed it: the Node of the lock file.
for node in "$here/node" "$here"/../../node_modules/node-linux-*/bin/node "$here"/../../../node-linux-*/bin/node; do
  if [ -f "$node" ] && [ -x "$node" ]; then exec "$node" "$@"; fi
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
