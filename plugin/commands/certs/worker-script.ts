/** The shell script that gives a worker's kubelet a new certificate and the current CA. Pure. */
import { parseCertificates } from '../../../core/certificates/authority.ts';
import type { ClientReply } from '../../../core/protocol/certificates.ts';
import { shell } from '../../../core/shell.ts';
import { printClientCertificates, workerFiles } from '../../inspect/inspect-workers.ts';

/**
 * The script needs only a POSIX shell and coreutils, and contains a private key. It changes nothing on a machine that
 * belongs to another cluster or has another name. It keeps the old files and can be run again. The enclosing braces
 * keep a truncated copy from running at all.
 */
export function workerScript(node: string, { authority, certificate, key }: ClientReply): string {
  const user = Buffer.from(`system:node:${node}`);
  // In a certificate, the name is preceded by its length. Matching the length too distinguishes worker-1 from
  // worker-10.
  const userHex = Buffer.concat([Buffer.from([user.length]), user]).toString('hex');
  const keysHex = parseCertificates(authority).map(({ publicKey }) =>
    publicKey.export({ type: 'spki', format: 'der' }).toString('hex'),
  );
  return `{
set -eu
umask 077
${shell`node=${node}`}
fail() { echo "$1; nothing was changed" >&2; exit 1; }
hex() { sed '/-----/d' | base64 -d | od -An -v -tx1 | tr -d ' \\n'; }
old_certificates() {
${printClientCertificates}
}
${workerFiles}
[ -w "$conf" ] || fail "cannot write $conf: run this as root on $node"
hex <"$ca" | grep -qF ${keysHex.map((each) => `-e ${each}`).join(' ')} || fail "this machine belongs to another cluster"
old=$(old_certificates | hex)
if [ -n "$old" ]; then echo "$old" | grep -qF ${userHex}; else [ "$(uname -n | tr A-Z a-z)" = "$node" ]; fi ||
  fail "this machine is not $node"

mkdir -p "\${conf%/*}/.kubectl-etcd" "\${current%/*}"
kept=$(mktemp -d "\${conf%/*}/.kubectl-etcd/old-XXXXXX")
cp -pL "$conf" "$ca" "$kept"
[ ! -e "$current" ] || cp -pL "$current" "$kept"
pem=\${current%/*}/kubelet-client-$(date -u +%Y-%m-%d-%H-%M-%S).pem
cat >"$pem" <<'END'
${certificate.trim()}
${key.trim()}
END
cp -p "$ca" "$ca.new"
cat >"$ca.new" <<'END'
${authority.trim()}
END
cp -p "$conf" "$conf.new"
sed -e "s|^\\( *certificate-authority-data:\\).*|\\1 $(base64 <"$ca.new" | tr -d '\\n')|" \\
  -e "s|^\\( *client-certificate\\)\\(-data\\)\\{0,1\\}:.*|\\1: $current|" \\
  -e "s|^\\( *client-key\\)\\(-data\\)\\{0,1\\}:.*|\\1: $current|" "$conf" >"$conf.new"
ln -sf "$pem" "$current.new"
sync "$kept"/* "$pem" "$ca.new" "$conf.new"
for file in "$current" "$ca" "$conf"; do mv -f "$file.new" "$file"; done
systemctl restart kubelet
echo "$node: renewed the kubelet's certificate; the old files are in $kept"
}
`;
}
