# Keeps a private folder for one login's control socket, and relays ssh's questions. When the standard input closes,
# as it does if the plugin is killed, it ends the ssh processes and deletes the folder. See supervisor.ts.
PATH=${PATH:-}:/usr/bin:/bin
umask 077
folder= running= relay=
clean_up() {
  for pid in $running $relay; do kill -TERM "-$pid" || kill -TERM "$pid"; done
  [ -n "$folder" ] || return
  for waiting in "$folder"/answer.*; do [ ! -p "$waiting" ] || echo 1<> "$waiting"; done
  rm -rf "$folder" || { sleep 1 && rm -rf "$folder"; }
}
trap clean_up EXIT
trap exit HUP INT TERM PIPE

# ssh runs this with a question, and reads the answer from its output. Answers pass only through pipes.
askpass='[ $# != 0 ] || exit 0
PATH=$PATH:/usr/bin:/bin answer=${0%/*}/answer.$$
mkfifo "$answer" && exec 3<> "$answer" || exit 1
printf "%s %s %s %s\\000" $$ $PPID "${SSH_ASKPASS_PROMPT:-ask}" "$1" 1<> "${0%/*}/questions"
IFS= read -r line <&3
rm -f "$answer"
[ -n "$line" ] && printf "%s\\n" "$line"'

# A folder may be full, read-only or mounted with noexec. A socket's path must be short, and ssh expands % and $ in it.
for parent in "${TMPDIR:-}" /tmp "${XDG_RUNTIME_DIR:-}" /dev/shm /run "${HOME:-}"; do
  case $parent in '' | [!/]* | *[!A-Za-z0-9/._-]*) continue ;; esac
  [ ${#parent} -le 50 ] && folder=$(mktemp -d "$parent/kubectl-etcd-ssh.XXXXXX") || continue
  printf '%s\n' '#!/bin/sh' "$askpass" > "$folder/askpass" && chmod +x "$folder/askpass" && "$folder/askpass" &&
    mkfifo "$folder/questions" && break
  rm -rf "$folder"
  folder=
done
[ -n "$folder" ] || exit 1

exec 3<> "$folder/questions"
cat <&3 &
relay=$!
printf '%s\000' "$folder"
while IFS= read -r line; do
  case $line in
  running\ *) running=${line#* } ;;
  *) [ ! -p "$folder/answer.${line%% *}" ] || printf '%s\n' "${line#* }" 1<> "$folder/answer.${line%% *}" ;;
  esac
done
