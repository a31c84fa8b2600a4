/** `NAME=value` files as they are read by those who start etcd: systemd's EnvironmentFile, and the --env-file of docker and podman. Pure. */

const isName = /^[A-Za-z_]\w*$/;

/** The value that is being read: outside of quotes, or in which. */
type Quote = '' | '"' | "'";

/**
 * Reads variables like systemd (systemd.exec(5), EnvironmentFile=): with quotes and backslashes, and without lines whose name is invalid, such as
 * `export NAME`.
 */
export function readEnvironmentFile(text: string): Readonly<Record<string, string>> {
  const found: Record<string, string> = {};
  let at = 0;
  while (at < text.length) {
    const comment = /[^\S\r\n]*[#;](?:\\[\s\S]|[^\\\r\n])*/y;
    comment.lastIndex = at;
    const skipped = comment.exec(text)?.[0].length ?? 0;
    const end = skipped > 0 ? at + skipped : lineEnd(text, at);
    const equals = skipped > 0 ? -1 : text.slice(at, end).indexOf('=');
    if (equals === -1) {
      at = end + 1;
      continue;
    }
    // A byte order mark is white space to JavaScript, and a part of the name to systemd.
    const name = text.slice(at, at + equals).replace(/^[ \t]+|[ \t]+$/g, '');
    const value = readValue(text, at + equals + 1);
    if (isName.test(name)) found[name] = value.text;
    at = value.end + 1;
  }
  return found;
}

function lineEnd(text: string, from: number): number {
  const length = text.slice(from).search(/[\r\n]/);
  return length === -1 ? text.length : from + length;
}

/** Up to the end of its line, which a quote or a backslash may move on to a later one. */
function readValue(text: string, from: number): { readonly text: string; readonly end: number } {
  let value = '';
  /** How much of it stays when the white space at its end goes. */
  let kept = 0;
  let quote: Quote = '';
  /** Quotes count at the beginning, and right behind others. */
  let mayQuote = true;
  let at = from;
  for (; at < text.length; at++) {
    const character = text.charAt(at);
    if (quote === '' && /[\r\n]/.test(character)) break;
    if (quote !== '' && character === quote) {
      quote = '';
      mayQuote = true;
    } else if (quote === '' && mayQuote && (character === '"' || character === "'")) quote = character;
    else if (character === '\\' && quote !== "'") {
      at += 1;
      const next = text.charAt(at);
      const isNewline = /[\r\n]/.test(next);
      // Between quotes a backslash is itself, but before what a shell would take for something else.
      if (!isNewline) value += quote === '"' && !/["\\`$]/.test(next) ? `\\${next}` : next;
      mayQuote = quote !== '';
    } else if (quote === '' && mayQuote && /\s/.test(character)) continue;
    else {
      value += character;
      if (quote === '') mayQuote = false;
    }
    if (quote !== '' || mayQuote || /\S/.test(character)) kept = value.length;
  }
  return { text: value.slice(0, kept), end: at };
}

/** As docker and podman read it. */
export function readContainerEnvironmentFile(
  text: string,
  passedOn: Readonly<Record<string, string>>,
): Readonly<Record<string, string>> {
  const lines = text
    .replace(/^\uFEFF/, '')
    .split(/\r?\n/)
    .map((line) => line.trimStart());
  return readVariables(
    lines.filter((line) => line !== '' && !line.startsWith('#')),
    passedOn,
  );
}

/** `NAME=value`: all behind the first `=` is the value, quotes as well. A name alone is passed on from whoever runs the container. */
export function readVariables(
  assignments: readonly string[],
  passedOn: Readonly<Record<string, string>> = {},
): Readonly<Record<string, string>> {
  const found: Record<string, string> = {};
  for (const each of assignments) {
    const equals = each.indexOf('=');
    const name = equals === -1 ? each : each.slice(0, equals);
    const value = equals === -1 ? passedOn[name] : each.slice(equals + 1);
    if (value !== undefined) found[name] = value;
  }
  return found;
}
