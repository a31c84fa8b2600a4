/** The fields of client-node's user. */
export interface Credentials {
  readonly token?: string;
  readonly certData?: string;
  readonly keyData?: string;
}

export interface Login {
  readonly credentials: Credentials;
  readonly goodUntilMs: number;
}

/** Kept as long as this program runs: `--watch` would have a person log in every two seconds. */
const logins = new Map<string, Promise<Login>>();

/** What was got under this key while it is good, else what `begin` gets, once for all who ask at the same time. A failure is not kept. */
export async function kept(key: string, begin: () => Promise<Login>): Promise<Credentials> {
  const before = logins.get(key);
  const login = await before;
  if (login !== undefined && Date.now() < login.goodUntilMs) return login.credentials;
  // Somebody else may have begun to replace it meanwhile.
  if (logins.get(key) !== before) return await kept(key, begin);
  const begun = begin();
  logins.set(key, begun);
  try {
    return (await begun).credentials;
  } catch (thrown) {
    logins.delete(key);
    throw thrown;
  }
}

/** For when an API server refuses what they gave. */
export function forgetLogins(): void {
  logins.clear();
}
