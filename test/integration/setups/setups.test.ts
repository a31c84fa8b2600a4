/**
 * Runs `restore`, `member rejoin` and `recover` on unusual set-ups. Each run must either refuse before anything stops,
 * or end with all members serving the intended data. Only etcdctl and /proc judge that.
 */
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, expect } from '@jest/globals';
import { describedProcess } from '../../support/local/local-cluster.ts';
import { testRows } from '../../support/local/tier.ts';
import { install, names, type Installation } from './installation.ts';
import { setups } from './setups.ts';

type SetupName = keyof typeof setups;

const commands = ['restore', 'member rejoin', 'recover'] as const;
type Command = (typeof commands)[number];

interface Repair {
  readonly argv: readonly string[];
  /** The keys that the cluster must have after the repair. */
  readonly keys: readonly string[];
  /** The members that must have been replaced by new ones. */
  readonly replaced: readonly string[];
}

/** Each prepares a healthy cluster for its command. */
const repairs: Readonly<Record<Command, (installation: Installation) => Promise<Repair>>> = {
  restore: async (installation) => {
    const { cluster, etcdctl } = installation;
    const snapshot = join(cluster.directory, 'snapshot.db');
    await etcdctl('n1', ['put', '/deleted-by-mistake', 'x']);
    await etcdctl('n1', ['snapshot', 'save', snapshot]);
    const keys = await keysOn('n1', installation);
    await etcdctl('n1', ['del', '/deleted-by-mistake']);
    await etcdctl('n1', ['put', '/after-the-snapshot', 'x']);
    return { argv: ['restore', snapshot], keys, replaced: names };
  },
  'member rejoin': async (installation) => ({
    argv: ['member', 'rejoin', 'n3'],
    keys: await keysOn('n1', installation),
    replaced: ['n3'],
  }),
  recover: async (installation) => {
    const { cluster } = installation;
    const keys = await keysOn('n1', installation);
    for (const name of ['n2', 'n3']) {
      await cluster.loseData(name);
      await rm(join(cluster.member(name).directory, 'wal'), { recursive: true, force: true });
    }
    return { argv: ['recover'], keys, replaced: ['n2', 'n3'] };
  },
};

const wantsUser = 'refuses the agent: authentication is enabled';
const snapshotWantsUser = 'authentication is enabled in';
const noClientCertificate = 'not signed by the CA that etcd trusts';

/** The runs that refuse, and a part of their message. All others must repair, or refusing everything would pass. */
const refusals: Partial<Record<SetupName, Partial<Record<Command, string>>>> = {
  'a certificate that lacks the advertised address': { 'member rejoin': "cannot issue a certificate from etcd's CA" },
  'clients only on loopback': { restore: 'advertise the same client URL' },
  'a server certificate without clientAuth, and a separate CA for peers': {
    restore: noClientCertificate,
    'member rejoin': noClientCertificate,
    recover: noClientCertificate,
  },
  "etcd's authentication, with users named after certificates": { restore: snapshotWantsUser },
  "etcd's authentication on the newest etcd": { restore: snapshotWantsUser },
  "etcd's authentication, with a user only for the API server": {
    restore: snapshotWantsUser,
    'member rejoin': wantsUser,
    recover: wantsUser,
  },
  "etcd's authentication, and three CAs": {
    restore: snapshotWantsUser,
    'member rejoin': noClientCertificate,
    recover: noClientCertificate,
  },
};

async function keysOn(name: string, { etcdctl }: Installation, ...flags: string[]): Promise<string[]> {
  return (await etcdctl(name, ['get', '', '--prefix', '--keys-only', ...flags])).split('\n').filter(Boolean);
}

/** The ID of each voting member, by its name. */
async function votersOf({ etcdctl }: Installation): Promise<Map<string, string>> {
  const rows = (await etcdctl('n1', ['member', 'list'])).split('\n').map((line) => line.split(', '));
  return new Map(rows.filter((row) => row.at(-1) === 'false').map(([id = '', , name = '']) => [name, id]));
}

/** Each member's process, and the keys that it serves even without a quorum. */
function observe(installation: Installation): Promise<unknown[]> {
  return Promise.all(
    installation.cluster.members.map(async ({ name, directory }) => {
      const pid = await describedProcess(join(directory, 'etcd.json'));
      return { name, pid, keys: pid === undefined ? [] : await keysOn(name, installation, '--consistency=s') };
    }),
  );
}

/** @returns `repaired`, or the output of a refusal. @throws after any other end. */
async function judge(command: Command, installation: Installation): Promise<string> {
  const votersBefore = await votersOf(installation);
  const { argv, keys, replaced } = await repairs[command](installation);
  const before = await observe(installation);

  const { code, stdout, stderr } = await installation.plugin([...argv, '--yes', '--cluster-name', 'local']);
  if (code === 5) {
    expect(await observe(installation)).toEqual(before);
    return `refused: ${stderr}`;
  }
  if (code !== 0) throw new Error(`exit code ${code}\n${stdout}${stderr}`);
  const newKey = `/written-after-${argv[0]}`;
  await installation.etcdctl('n3', ['put', newKey, 'x']);
  for (const name of names) expect(await keysOn(name, installation)).toEqual([...keys, newKey].sort());
  const voters = await votersOf(installation);
  expect([...voters.keys()].sort()).toEqual(names);
  expect(replaced.filter((name) => voters.get(name) === votersBefore.get(name))).toEqual([]);
  return 'repaired';
}

const usual: readonly SetupName[] = ['a certificate that lacks the advertised address'];
const all = Object.keys(setups) as SetupName[];

(process.getuid?.() === 0 ? describe : describe.skip)('restore, member rejoin and recover', () => {
  testRows<[SetupName]>({
    usual: usual.map((name) => [name]),
    others: all.filter((name) => !usual.includes(name)).map((name) => [name]),
    concurrent: true,
  })(
    'with %s',
    async (name) => {
      const outcomes: Record<string, string> = {};
      const remaining = [...commands];
      // The runs share a cluster. Only a failed run spoils it, and the remaining ones then get a new one.
      while (remaining.length > 0) {
        await using stack = new AsyncDisposableStack();
        const installation = await install(setups[name], stack);
        for (let command = remaining.shift(); command !== undefined; command = remaining.shift()) {
          const outcome = await judge(command, installation).catch((error: unknown) => `failed: ${String(error)}`);
          outcomes[command] = outcome;
          if (outcome.startsWith('failed')) break;
        }
      }
      const expected = commands.map((command): [Command, unknown] => {
        const refusal = refusals[name]?.[command];
        return [command, refusal === undefined ? 'repaired' : expect.stringMatching(`^refused: [^]*${refusal}`)];
      });
      expect(outcomes).toEqual(Object.fromEntries(expected));
    },
    600_000,
  );
});
