/** Finds the data directory of a k3s or RKE2 server. */
import { posix } from 'node:path';
import { parseBoundedYaml } from '../../../core/files/bounded-yaml.ts';
import type { HostNode, HostRoot } from '../fs/root.ts';
import { findUnit, readService } from '../systemd/service.ts';

type Product = 'k3s' | 'rke2';
/** The unit names that the k3s and RKE2 install scripts use. */
export const serverUnit = { k3s: 'k3s.service', rke2: 'rke2-server.service' } as const;

/**
 * The server's data directory: from its flags, then its configuration and drop-ins, then its environment, then the
 * default.
 */
export async function rancherFolder(product: Product, { root, node }: HostNode): Promise<string> {
  const { words, environment } = await serverCommand(product, { root, node });
  const config = flagIn(words, 'config', 'c') ?? environment[`${product.toUpperCase()}_CONFIG_FILE`];
  return (
    flagIn(words, 'data-dir', 'd') ??
    (await rancherSetting(config ?? `/etc/rancher/${product}/config.yaml`, 'data-dir', root))?.value ??
    environment[`${product.toUpperCase()}_DATA_DIR`] ??
    `/var/lib/rancher/${product}`
  );
}

/** The products whose server is set up here, even if it has never started etcd or its data was moved away. */
export async function rancherServersOn(on: HostNode): Promise<Product[]> {
  const found: Product[] = [];
  for (const product of ['k3s', 'rke2'] as const) {
    const sign =
      (await findUnit(on.root, serverUnit[product])) ??
      (await on.root.namesIn(posix.join(await rancherFolder(product, on), 'server')).catch(() => undefined));
    if (sign !== undefined) found.push(product);
  }
  return found;
}

async function serverCommand(product: Product, { root, node }: HostNode) {
  const file = await findUnit(root, serverUnit[product]);
  const service = file === undefined ? undefined : await readService(file, { root, node }).catch(() => undefined);
  return { words: service?.argv ?? [], environment: service?.environment ?? {} };
}

/** Accepts `--data-dir=/x`, `--data-dir /x` and `-d /x`. The last occurrence wins. */
function flagIn(words: readonly string[], long: string, short: string): string | undefined {
  const at = words.findLastIndex((word) => [`--${long}`, `-${short}`].includes(word) || word.startsWith(`--${long}=`));
  const word = words[at];
  return word?.includes('=') === true ? word.slice(word.indexOf('=') + 1) : at === -1 ? undefined : words[at + 1];
}

/** Reads a setting from the server's configuration file and its drop-ins. The last file that sets it wins. */
export async function rancherSetting(
  config: string,
  name: string,
  root: HostRoot,
): Promise<{ readonly value: string; readonly file: string } | undefined> {
  const more = ((await root.namesIn(`${config}.d`).catch(() => undefined)) ?? []).filter((each) =>
    /\.ya?ml$/.test(each),
  );
  for (const file of [config, ...more.map((each) => posix.join(`${config}.d`, each))].reverse()) {
    const text = await root.readTextIfThere(file).catch(() => undefined);
    const value = text === undefined ? undefined : settingIn(text, name);
    if (value !== undefined) return { value, file };
  }
  return undefined;
}

function settingIn(text: string, name: string): string | undefined {
  try {
    const config: unknown = parseBoundedYaml(text);
    const value: unknown =
      typeof config === 'object' && config !== null ? new Map(Object.entries(config)).get(name) : undefined;
    return typeof value === 'string' && value !== '' ? value : undefined;
  } catch {
    // The server wouldn't start with this file either, and reports a clearer error than we could.
    return undefined;
  }
}
