/**
 * Decides which values from a node's files and logs may be shown. A value is shown only if it has a harmless format, or
 * belongs to a setting known to be harmless. Any other value may be a secret, whatever its setting is called. Pure.
 */
export const hiddenPlaceholder = '(hidden)';

const booleanOrDurationPattern = /^(?:|true|false|yes|no|on|off|null|\{\}|\[\]|[|>]-?|-?(?:\d{1,6}(?:[mnu]?s|m|h))+)$/i;
const harmlessPatterns = [
  /^-?\d{1,5}(?:\.\d{1,3})?(?:[KMGT]i?B?|%|d)?$/i,
  /^v?\d+\.\d+\.\d+(?:-\d+)?$/,
  /^(?:\d{1,3}(?:\.\d{1,4}){2,3}|\[[\da-f:]+\]|[\da-f:]*::[\da-f:]*|localhost)(?:[:/]\d{1,6})?$/,
  /^(?:[a-z.]+\.k8s\.io\/)?v\d(?:(?:alpha|beta)\d)?$/,
  /^(?:-\w, )?--[a-z][a-z\d-]*$/,
  /^(?:kube-[a-z-]+|kubelet|etcd|containerd|systemd|cgroupfs|Kind|apiVersion|REDACTED|(?:Create|Start|Kill)(?:Container|PodSandbox))$/,
  /^system:(?:anonymous|kube-[a-z-]+|(?:node|serviceaccount):[a-z\d:.-]+)$/,
  /^\\?.$/,
  // A cipher suite. A stray quote or space around it is a common mistake, which the user has to see.
  /^["' ]*TLS_(?:(?:ECDHE?|DHE|RSA|ECDSA|WITH|AES|128|256|GCM|CBC|CCM|RC4|3DES|EDE|CHACHA20|POLY1305|SHA(?:256|384)?)_?)+["' ]*$/,
  // How systemd says that a process ended.
  /^(?:exited|killed|dumped|exit-code|signal|core-dump|oom-kill|timeout|watchdog|start-limit-hit|\d{1,3}\/(?:[A-Z_]{2,23}[12]?|n\/a))$/,
];

/** Matches settings whose values are names or keywords, judging by how the setting's name ends. */
const nameSettingPattern = new RegExp(
  `(?:^|-)(?:${`name namespace kind version image plugins? gates? modes? level format driver policy type scheme protocol
    host hostname-override domain address(?:es)? address-types suites? controllers runtime-config initial-cluster
    cluster-state snapshotter component tier logger log-outputs metrics file path dir volume pod container node field
    resources? service deprecation`.replace(/\s+/g, '|')})$|^(?:webhook|post-start-hook|reason|exec|restart|port)$`,
);
const numberSettingPattern =
  /(?:^|-)(?:bytes|size|count|seconds|timeout|interval|retention|index|revision|limit|max|pid|memory)(?:-|$)/;
const pathSettingPattern = /(?:file|path|dir|config|prefix|root)$/;

/** `staticPodPath`, `--static-pod-path` and `STATIC_POD_PATH` all become `static-pod-path`. */
function normalizeName(name: string): string {
  return (
    name
      .replace(/([a-z])([A-Z])/g, '$1-$2')
      .toLowerCase()
      .match(/[a-z\d]+/g) ?? []
  ).join('-');
}

/** Whether a setting's name suggests a secret. If so, even a numeric value is hidden. */
export function suggestsSecret(name: string): boolean {
  return /pass(?:wd|word|phrase|code)|secret|token|(?:pass|pwd?|credentials?|key(?:-data|-id)?|(?:^|-)(?:pin|auth|authorization|cookie))$/.test(
    normalizeName(name),
  );
}

/** Whether a word looks generated, as keys and tokens do, rather than written. */
export function looksRandom(word: string): boolean {
  if (/\b[a-z\d]{6}\.(?=[a-z]*\d)[a-z\d]{16}\b|\beyJ[\w-]{8}/.test(word)) return true;
  return (word.match(/[A-Za-z\d]{8,}/g) ?? []).some((segment) => {
    // Don't treat numbers, etcd's member IDs or memory addresses as random.
    if (/^(?:\d{1,20}|(?:0x)?[\da-f]{1,16}|\d{8}T\d{6}Z|(?:\d+[hms])+)$/.test(segment)) return false;
    const parts = segment.replace(/v\d(?:alpha|beta)\d|k8s/i, '').match(/[A-Z]?[a-z]+|[A-Z]+(?![a-z])|\d+/g) ?? [];
    return (
      parts.some(({ length }) => length > 31) ||
      (parts.length > 3 && segment.length / parts.length < 3) ||
      (segment.length >= 20 && /\d.*\d/.test(segment))
    );
  });
}

/**
 * Whether a value is a file path that is safe to show. Under standard directories such as /etc and /var, random-looking
 * names such as a pod's UID are allowed. Elsewhere they aren't, because the text may really be a base64 secret.
 */
export function isPath(value: string, name = ''): boolean {
  if (/^\/(?:etc|var|usr|opt|srv|run|tmp|mnt|home|root|data|dev|proc|sys)(?:\/[\w./@:~*-]*)?$/.test(value)) return true;
  const pattern = pathSettingPattern.test(normalizeName(name))
    ? /^\/[\w./-]*$/
    : /^[\w./-]+\.(?:ya?ml|json|toml|conf|crt|pem|csv|sock|go:\d+)$/;
  return pattern.test(value) && !looksRandom(value);
}

/**
 * Hides the parts of a URL that may be secret, and keeps its scheme, host and port. Unknown paths are hidden too,
 * because webhooks and discovery services put their token in the path.
 */
export function redactUrl(url: string): string {
  const [, scheme = '', user, host = '', path = '', query = ''] =
    /^(.*?:\/\/)(.*@)?([^/?#]*)([^?#]*)(.*)$/s.exec(url) ?? [];
  const isKnownPath = /^\/?$|^\/(?:apis?|v\d|healthz?|livez|readyz|version|metrics|members|raft)(?:\/|$)/.test(path);
  return [
    scheme,
    user === undefined ? '' : `${hiddenPlaceholder}@`,
    // Show the host only if it is well formed. If a URL was cut off before its `@`, part of the password would look
    // like the host.
    /^(?:[\w.-]*|\[[\da-f:]+\])(?::\d{0,6})?$/i.test(host) && !/[?#].*=/.test(user ?? '') ? host : hiddenPlaceholder,
    isPath(path) || (isKnownPath && !looksRandom(path)) ? path : `/${hiddenPlaceholder}`,
    /^$|^\?timeout=\d+m?s$/.test(query) ? query : `?${hiddenPlaceholder}`,
  ].join('');
}

/** Returns the value if it is known to be harmless, URLs without their secret parts, and otherwise `(hidden)`. */
export function redactValue(value: string, name: string): string {
  const [, quote, unquotedValue = ''] = /^(["'])(.*)\1,?$/.exec(value) ?? [];
  if (quote !== undefined) return `${quote}${redactValue(unquotedValue, name)}${quote}`;
  if (booleanOrDurationPattern.test(value) || isPath(value, name)) return value;
  // Also hide a field named `value`. It belongs to an environment variable or header whose name is on another line, so
  // we can't tell whether it is a secret.
  if (suggestsSecret(name) || normalizeName(name) === 'value') return hiddenPlaceholder;
  if (isHarmlessMap(value)) return value;
  if (/^(?:[\w.-]+=)?[a-z][a-z\d+]*:\/\/\S*$/.test(value)) {
    return value
      .split(/,(?=(?:[\w.-]+=)?\w+:\/\/)/)
      .map(redactUrl)
      .join(',');
  }
  const items = value
    .replace(/^\[(.*)\]$/, '$1')
    .split(/, ?/)
    .map((item) => item.replace(/^(["'])(.*)\1$/, '$2'));
  return isHarmless(value, name) || items.every((item) => isHarmless(item, name)) ? value : hiddenPlaceholder;
}

/** A YAML map on one line, such as `{cpu: 1, memory: 8Mi}`. */
function isHarmlessMap(text: string): boolean {
  const entries = /^\{(.{1,200})\}$/.exec(text)?.[1]?.split(/,(?![^{]*\})/);
  return (entries ?? ['']).every((entry) => {
    const [, name, value = ''] = /^"?([\w-]+)"?: (.+)$/.exec(entry.trim()) ?? [];
    return name !== undefined && !looksRandom(name) && redactValue(value, name) === value;
  });
}

function isHarmless(item: string, name: string): boolean {
  if (isPath(item, name) || harmlessPatterns.some((pattern) => pattern.test(item))) return true;
  if (/^\d+$/.test(item)) return numberSettingPattern.test(normalizeName(name));
  const bareItem = item.replace(/@sha256:[\da-f]{64}$|=(?:true|false)$/, '');
  const isUnknownVariable = /^(?!ETCD_|KUBELET_)[A-Z\d_]+\W*$/.test(name);
  return (
    !isUnknownVariable &&
    nameSettingPattern.test(normalizeName(name)) &&
    /^[\w./:*[\]-]+$/.test(bareItem) &&
    !looksRandom(bareItem)
  );
}
