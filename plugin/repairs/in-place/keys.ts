/** Finds the keys that all nodes share, wherever a copy of them has survived. Pure, except that lost keys are generated. */
import { posix } from 'node:path';
import { isKeyOf, tryParseCertificate } from '../../../core/backups/bundle/authorities.ts';
import type { FileContents } from '../../../core/base/protocol/in-place.ts';
import { extendCaValidity } from '../../../core/cluster/certificates/authority.ts';
import { caIdentityOf, parseCertificates } from '../../../core/cluster/certificates/identity.ts';
import { type ClusterKeys, completeClusterKeys, readOtherKeys } from '../rebuild/cluster-keys.ts';
import type { SavedFiles } from '../rebuild/saved-files.ts';

export interface SharedKeys extends Pick<ClusterKeys, 'files' | 'generated'> {
  /** Where each kept key was found, by its name in `generated`. */
  readonly origins: ReadonlyMap<string, string>;
  /** Whether the workers' and users' certificates, and the pods' tokens, stay valid. */
  readonly keepsCa: boolean;
  readonly keepsTokenKey: boolean;
  /** Set if the CA is to be replaced, although there are signs that its key is only kept elsewhere. */
  readonly caKeyMayExist: boolean;
}

interface KeyFolder {
  readonly source: string;
  readonly keys: FileContents;
  /** Whether it has the certificate or the key of the snapshot's CA. */
  readonly belongs: boolean;
  /** Whether a node uses this folder now. */
  readonly isInUse: boolean;
}

const keyNames = ['ca', 'sa', 'etcd/ca', 'front-proxy-ca'];
/** A CA with less time left would issue certificates that expire as soon. */
const minCaLifetimeMs = 30 * 86_400_000;

/**
 * Takes each key from a folder that belongs to the snapshot's CA, or else from one that is in use. Among those, the key
 * that most folders have wins, and then the first.
 * @param sources in the order of preference. `pki` is set for a node's current files, and names its PKI folder.
 * @param snapshotCaPem the CAs that the snapshot's pods trust.
 */
export function chooseSharedKeys(
  sources: readonly (SavedFiles & { readonly pki?: string })[],
  snapshotCaPem: string,
  nowMs = Date.now(),
): SharedKeys {
  const folders = sources.flatMap((source) => listKeyFolders(source, snapshotCaPem));
  const files = new Map<string, Buffer>();
  const chosenFolders = new Map<string, KeyFolder>();
  for (const name of keyNames) {
    const keyOf = ({ keys }: KeyFolder) => keys.get(`${name}.key`)?.toString();
    const holders = folders.filter((folder) => keyOf(folder) !== undefined);
    const belonging = holders.filter(({ belongs }) => belongs);
    const candidates = belonging.length > 0 ? belonging : holders.filter(({ isInUse }) => isInUse);
    const votesFor = (folder: KeyFolder) =>
      candidates.filter((other) => other.isInUse && keyOf(other) === keyOf(folder)).length;
    const [folder] = candidates.toSorted((a, b) => votesFor(b) - votesFor(a));
    if (folder === undefined) continue;
    chosenFolders.set(name, folder);
    for (const [file, bytes] of folder.keys) if (file.startsWith(`${name}.`)) files.set(file, bytes);
    const [certificate, key] = [files.get(`${name}.crt`)?.toString(), keyOf(folder) ?? ''];
    const { validFromDate, validToDate } = tryParseCertificate(certificate) ?? {};
    if (certificate !== undefined && (Number(validToDate) < nowMs + minCaLifetimeMs || Number(validFromDate) > nowMs)) {
      files.set(`${name}.crt`, Buffer.from(extendCaValidity({ certificate, key }, nowMs)));
    }
  }
  const isKept = (name: string) => chosenFolders.get(name)?.[snapshotCaPem === '' ? 'isInUse' : 'belongs'] === true;
  return {
    ...completeClusterKeys({ source: undefined, files }),
    origins: new Map([...chosenFolders].map(([name, { source }]) => [name, source])),
    keepsCa: isKept('ca'),
    keepsTokenKey: isKept('sa'),
    caKeyMayExist: !isKept('ca') && folders.some(({ belongs }) => belongs),
  };
}

function listKeyFolders(
  { source, files, pki }: SavedFiles & { readonly pki?: string },
  snapshotCaPem: string,
): KeyFolder[] {
  const snapshotCas = parseCertificates(snapshotCaPem);
  const keyPaths = [...files.keys()].filter((path) => /\/(?:ca\.(?:crt|key)|sa\.key)$/.test(path));
  return [...new Set(keyPaths.map((path) => posix.dirname(path)))].map((folder) => {
    const read = (name: string) => files.get(`${folder}/${name}`) ?? Buffer.alloc(0);
    const [savedCa, key] = [tryParseCertificate(read('ca.crt')), read('ca.key')];
    const snapshotCa = snapshotCas.find((ca) => isKeyOf(ca, key));
    const isSavedCaCurrent =
      savedCa !== undefined && isKeyOf(savedCa, key) && savedCa.validToDate >= (snapshotCa?.validToDate ?? 0);
    const isSnapshotsCertificate = snapshotCas.some((ca) => savedCa && caIdentityOf(ca) === caIdentityOf(savedCa));
    const certificate = isSavedCaCurrent ? read('ca.crt') : snapshotCa && Buffer.from(snapshotCa.toString());
    const keys = readOtherKeys(read, new Date(0));
    if (certificate !== undefined) keys.set('ca.crt', certificate).set('ca.key', key);
    const belongs = snapshotCa !== undefined || isSnapshotsCertificate;
    return { source: `${source}${folder}`, keys, belongs, isInUse: folder === pki };
  });
}
