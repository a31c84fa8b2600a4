# The remote end of send-files.ts. Writes the files on standard input below the folder $1, and fails if they are cut off.
# Each file is renamed into place once it is complete.
receive_files() {
  while IFS=: read -r mode uid gid size path; do
    [ "$mode" != end ] || return 0
    path=${1%/}/$path
    # The kubelet ignores a file whose name starts with a dot.
    part=${path%/*}/.kubectl-etcd.part
    [ -d "${path%/*}/" ] || mkdir -p "${path%/*}/"
    if [ -e "$part" ] || [ -L "$part" ]; then rm -f "$part"; fi
    # Unlike head, dd never reads beyond the file.
    { [ "$size" = 0 ] || dd bs="$size" count=1 iflag=fullblock status=none; } > "$part"
    [ "$(stat -c %s "$part")" = "$size" ] || { rm "$part"; break; }
    chown "$uid:$gid" "$part"
    chmod "$mode" "$part"
    mv -fT "$part" "$path"
  done
  echo 'the transfer of the files was cut off' >&2
  return 1
}
