# Overrides for the container in manifests/daemonset.yaml when `kubectl etcd install` gets no --image. The pod then uses
# any image that the nodes already have, but runs only the node's own binaries and the program that the plugin copied to
# the node's disk.
command:
  - /bin/sh
  - -c
  - |
    export PATH=/usr/sbin:/usr/bin:/sbin:/bin
    programs=/var/lib/kubectl-etcd/program
    # The same paths as in our own image, so that exec works the same way for both kinds of pod.
    use() {
      mkdir -p /usr/local/bin /usr/local/lib
      ln -sfn "$programs/$1" /usr/local/lib/kubectl-etcd
      own=$programs/$1
      ln -sfn "$own/node" /usr/local/bin/node
      "$own/node" --version > /dev/null 2>&1 && return
      # The host's C library is too old, or is not glibc: use ours.
      for loader in "$own"/lib/ld-linux-*; do
        [ -f "$loader" ] || return
        printf '#!/bin/sh\nexec %s --library-path %s/lib %s/node "$@"\n' "$loader" "$own" "$own" > /usr/local/bin/node.new
        chmod 755 /usr/local/bin/node.new
        mv -f /usr/local/bin/node.new /usr/local/bin/node
      done
    }
    if [ ! -x "$programs/$PROGRAM/node" ]; then
      if [ -x "$programs/current/node" ]; then use current; else
        mkdir -p /usr/local/bin
        rm -f /usr/local/bin/node
        printf '#!/bin/sh\necho "the program is not yet on this node: kubectl etcd install" >&2\nexit 1\n' > /usr/local/bin/node
        chmod 755 /usr/local/bin/node
      fi
      echo "waiting for the program $PROGRAM: kubectl etcd install brings it"
      waited=0
      until [ -x "$programs/$PROGRAM/node" ]; do
        sleep 1
        waited=$((waited + 1))
        # For automatic enrollment, the arguments are fetch-program.sh and the checksums. Only a new node needs them.
        if [ $# != 0 ] && [ $((waited % 10)) = 0 ] && [ ! -e "$programs/current" ]; then
          /bin/sh -c "$1" fetch-program "$programs" "$PROGRAM" $2
        fi
      done
    fi
    use "$PROGRAM"
    exec /usr/local/bin/node /usr/local/lib/kubectl-etcd/kubectl-etcd-agent.cjs keep
args: []
volumeMounts:
  - { name: usr, mountPath: /usr, readOnly: true }
  - { name: bin, mountPath: /bin, readOnly: true }
  - { name: lib, mountPath: /lib, readOnly: true }
  - { name: lib64, mountPath: /lib64, readOnly: true }
  - { name: local, mountPath: /usr/local }
volumes:
  - { name: usr, hostPath: { path: /usr, type: Directory } }
  - { name: bin, hostPath: { path: /bin, type: Directory } }
  - { name: lib, hostPath: { path: /lib, type: Directory } }
  # Left out if the nodes have none.
  - { name: lib64, hostPath: { path: /lib64, type: Directory } }
  - { name: local, emptyDir: {} }
