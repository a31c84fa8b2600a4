/** Finds keys and machines in a real folder of signed, encrypted backups, of which the newest lacks them. */
import { hash, X509Certificate } from 'node:crypto';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { buffer, text } from 'node:stream/consumers';
import { expect, test } from '@jest/globals';
import { listCaKeys, mergeCaKeys } from '../../../../core/backups/bundle/authorities.ts';
import { encodeBundle } from '../../../../core/backups/bundle/bundle.ts';
import { bundleIndexPath } from '../../../../core/backups/bundle/contents.ts';
import { etcdMachineBundlePath } from '../../../../core/backups/bundle/etcd-machines.ts';
import type { BundleFiles } from '../../../../core/backups/bundle/missing-items.ts';
import { generateAgeIdentity } from '../../../../core/backups/seal/new-identity.ts';
import { signManifest } from '../../../../core/backups/seal/sign.ts';
import { Failure } from '../../../../core/base/errors/failure.ts';
import {
  createCertificateAuthority,
  generatePemKeyPair,
  issueCertificate,
} from '../../../../core/cluster/access/certificates.ts';
import { caIdentityOf } from '../../../../core/cluster/certificates/identity.ts';
import { issueKeyPair } from '../../../../core/cluster/certificates/issue-pair.ts';
import { memberProfile } from '../../../../core/cluster/operation/certificate-profile.ts';
import { BundleSearch } from '../../../../plugin/backups/search-bundles.ts';
import { secureCertificates } from '../../../../plugin/repairs/member/new-machine.ts';
import { openClusterBundles, withSavedFiles } from '../../../../plugin/repairs/member/saved-certificates.ts';
import { stillFits } from '../../../../plugin/repairs/restore/set-up-machines.ts';
import { findStore } from '../../../../plugin/stores/store-connections.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';
import { certificate } from '../../diagnosis/inspections.ts';
import { openScreen } from '../../report/screen.ts';
import { manifestOf, prod } from '../restore/facts.ts';

const { signal } = new AbortController();
const [etcdCa, kubernetesCa, agentsCa] = ['etcd', 'kubernetes', 'agents'].map((clusterName) =>
  createCertificateAuthority({ clusterName }),
) as [Authority, Authority, Authority];
type Authority = ReturnType<typeof createCertificateAuthority>;
const etcdIdentity = caIdentityOf(new X509Certificate(etcdCa.certificate));
const ageKey = await generateAgeIdentity();

function filesOf(node: string, address: string, { hasKey = false, authority = etcdCa } = {}): BundleFiles {
  const pair = issueKeyPair({ authority, profile: memberProfile(node, [address]) });
  const flags = { 'cert-file': '/ssl/peer.crt', 'trusted-ca-file': '/ssl/ca.crt' };
  const texts = {
    '/ssl/ca.crt': authority.certificate,
    ...(hasKey && { '/ssl/ca.key': authority.key }),
    '/ssl/peer.crt': pair.certificate,
    '/ssl/peer.key': pair.key,
    [bundleIndexPath]: JSON.stringify({
      node,
      units: [{ component: 'etcd', name: 'etcd.service', program: '/etcd', flags, files: [] }],
    }),
  };
  return new Map(Object.entries(texts).map(([path, content]) => [path, Buffer.from(content)]));
}

// The control-plane node has another CA's key under the same name.
const cp1 = filesOf('cp1', '10.0.0.9', { hasKey: true, authority: kubernetesCa });
const machines = {
  etcd1: filesOf('etcd1', '10.0.0.1', { hasKey: true }),
  etcd2: filesOf('etcd2', '10.0.0.2'),
  etcd3: filesOf('etcd3', '10.0.0.3'),
};
type Node = keyof typeof machines;

function seal(files: BundleFiles): Promise<Buffer> {
  const entries = Readable.from([...files].map(([path, bytes]) => ({ path, bytes, mode: 0o600 })));
  return buffer(encodeBundle(entries, { encryptTo: [ageKey.recipient], at: new Date() }).bytes);
}

interface Backup {
  readonly nodes: readonly Node[];
  readonly isSigned?: boolean;
  readonly isSwapped?: boolean;
}

/** @param backups oldest first, one a day from 1 November. */
async function searchIn(backups: readonly Backup[], resources: AsyncDisposableStack): Promise<BundleSearch> {
  const folder = temporaryFolder();
  const { key, publicKey } = generatePemKeyPair();
  const signer = issueCertificate({ authority: agentsCa, publicKey, role: 'agent', name: 'cp1', lifeMs: 60_000 });
  for (const [index, { nodes, isSigned = true, isSwapped = false }] of backups.entries()) {
    const name = `prod-2020110${index + 1}T000000Z`;
    const sealed = await Promise.all(
      nodes.map(async (node) => [etcdMachineBundlePath(node), await seal(machines[node])] as const),
    );
    const bytes = await seal(new Map([...sealed, ...cp1]));
    const bundle = {
      name: `${name}.pki.tar.zst.age`,
      sizeBytes: bytes.length,
      sha256: hash('sha256', isSwapped ? '' : bytes),
      scope: { canRebuild: false, etcdMachines: [...nodes] },
      caKeys: mergeCaKeys([cp1, ...nodes.map((node) => machines[node])].map(listCaKeys)),
    };
    const manifest = { ...manifestOf(prod), sizeBytes: 1, time: `2020-11-0${index + 1}T00:00:00.000Z`, bundle };
    await writeFile(join(folder, bundle.name), bytes);
    await writeFile(join(folder, `${name}.db`), 'x');
    const signed = isSigned ? signManifest(manifest, { certificate: signer.certificate, key }) : manifest;
    await writeFile(join(folder, `${name}.db.json`), JSON.stringify(signed));
  }
  const storeContext = {
    flags: { access: join(folder, 'none') },
    context: { environment: {}, signal, terminal: openScreen().terminal },
    open: () => Promise.reject(new Failure({ reason: 'no-cluster', what: 'there is no cluster' })),
  };
  const stores = [await findStore({ kind: 'url', url: folder }, storeContext)];
  const options = { storeContext, identities: [ageKey.identity], isOfCluster: () => true, resources };
  return await BundleSearch.open(stores, options);
}

/** What a reinstalled machine gets, if etcd2 is the only member left. */
async function setUp(target: string, address: string, backups: readonly Backup[], { hasWrongKey = false } = {}) {
  await using resources = new AsyncDisposableStack();
  const ca = certificate('etcd-ca');
  const facts = ca.facts && { ...ca.facts, identity: etcdIdentity, key: hasWrongKey ? 'other' : 'missing' };
  const template = {
    certificates: [{ ...ca, file: '/ssl/ca.crt', keyFile: '/ssl/ca.key', hasKey: hasWrongKey, facts }],
    unavailablePairs: [{ certFile: '/ssl/peer.crt', keyFile: '/ssl/peer.key', hosts: [address] }],
  };
  const emptyMachine = { root: { run: () => Promise.resolve({ code: 1 }) } };
  const source = { ssh: `root@${target}`, target, templateNode: 'etcd2', template };
  return await secureCertificates(emptyMachine as never, source as never, () => searchIn(backups, resources));
}

const all: Backup = { nodes: ['etcd1', 'etcd2', 'etcd3'] };
const afterLoss: Backup = { nodes: ['etcd2'] };
const pairFiles = ['/ssl/peer.crt', '/ssl/peer.key'];

test.each<[what: string, node: string, address: string, backups: Backup[], paths: string[], origin: RegExp]>([
  ['had the key', 'etcd1', '10.0.0.1', [all, all, afterLoss], [...pairFiles, '/ssl/ca.key'], /own.*20201102.*had/],
  ['had no key', 'etcd3', '10.0.0.3', [all, afterLoss], pairFiles, /own certificates.*20201101[^ ]*$/],
  ['had no key, like all others', 'etcd3', '10.0.0.3', [{ nodes: ['etcd3'] }, afterLoss], pairFiles, /own/],
  ['has a new address', 'etcd3', '10.0.0.7', [all, afterLoss], pairFiles, /issued here.*20201101/],
  ['is new', 'etcd4', '10.0.0.4', [all, afterLoss], pairFiles, /issued here.*20201101/],
  ['is also in a modified bundle', 'etcd3', '10.0.0.3', [all, { ...all, isSwapped: true }], pairFiles, /20201101/],
])('a machine that %s gets valid certificates from the backups', async (_, node, address, backups, paths, origin) => {
  const saved = await setUp(node, address, backups);
  expect([...(saved?.files.keys() ?? [])]).toEqual(paths);
  expect(saved?.origin).toMatch(origin);
  const leaf = new X509Certificate(saved?.files.get('/ssl/peer.crt') ?? '');
  expect(leaf.checkIP(address)).toBe(address);
  expect(leaf.verify(new X509Certificate(etcdCa.certificate).publicKey)).toBe(true);
});

test.each<[what: string, backups: Backup[], hasWrongKey: boolean, why: RegExp]>([
  ['no backup has the key', [afterLoss], false, /no store .* has a backup with that key/],
  [
    'only an unsigned backup has it',
    [{ ...all, isSigned: false }, afterLoss],
    false,
    /no store .* has a backup with that key/,
  ],
  ['its bundle was modified', [{ ...all, isSwapped: true }], false, /cannot read the recovery bundle of prod-20201101/],
  ["the member has another CA's key", [afterLoss], true, /^\/ssl\/ca.key on etcd2 is not the key of \/ssl\/ca.crt\n/],
])('the refusal says so if %s', async (_, backups, hasWrongKey, why) => {
  await expect(setUp('etcd1', '10.0.0.1', backups, { hasWrongKey })).rejects.toMatchObject({
    reason: 'authority-unusable',
    why: expect.stringMatching(why) as unknown,
  });
});

test.each([
  ['agent-unreachable', [expect.stringContaining('cannot find out which stores the cluster has')]],
  ['not-enrolled', []],
] as const)("tells a cluster without stores from one whose stores it can't list: %s", async (reason, failures) => {
  await using resources = new AsyncDisposableStack();
  const open = () => Promise.reject(new Failure({ reason, what: 'no answer' }));
  const connection = {
    cluster: prod,
    nodes: [{ name: 'etcd2', addresses: [], agent: { pod: '', ready: true } }],
    open,
  };
  const access = { access: join(temporaryFolder(), 'none') };
  const sources = { environment: {}, signal, resources, access, open: () => Promise.resolve(connection) };
  expect((await openClusterBundles(sources as never)).failures).toEqual(failures);
});

test("saved files replace the other node's and keep their owner, and a CA's key is private", async () => {
  const theirs = { kind: 'file', mode: 0o640, uid: 998, sizeBytes: 6 };
  const archive = Readable.from(
    ['root/etcd', 'root/ssl/peer.key'].map((path) => ({ ...theirs, path, bytes: Readable.from(['theirs']) })),
  );
  const files = new Map(['/ssl/peer.key', '/ssl/ca.key'].map((path) => [path, Buffer.from('saved')]));
  const entries = await Array.fromAsync(withSavedFiles(archive, files), async ({ path, mode, uid, bytes }) =>
    [path, mode.toString(8), uid ?? 0, await text(bytes)].join(' '),
  );
  expect(entries).toEqual([
    'root/etcd 640 998 theirs',
    'root/ssl/peer.key 640 998 saved',
    'root/ssl/ca.key 600 0 saved',
  ]);
});

test("a restore takes a machine's files from another backup only if etcd's CA is still the same", () => {
  expect(stillFits(machines.etcd3, [cp1, machines.etcd2])).toBe(true);
  expect(stillFits(machines.etcd3, [cp1])).toBe(false);
});
