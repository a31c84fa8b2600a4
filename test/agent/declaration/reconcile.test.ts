import { describe, expect, test } from '@jest/globals';
import fc from 'fast-check';
import { generateKeyPairSync } from 'node:crypto';
import * as v from 'valibot';
import { keepsRecipients } from '../../../agent/declaration/restored-values.ts';
import {
  activeStoresOrSchedules,
  agentRegistry,
  redactRegistry,
  upsertStoreOrSchedule,
} from '../../../core/cluster/access/register.ts';
import { scheduleSpecFromFlags } from '../../../core/backups/flags/schedule-flags.ts';
import { withOnlyRecipients } from '../../../plugin/repairs/rebuild/agent-settings.ts';
import { Cluster, following, keys, login, schedule, store, type Etcd, values } from './cluster.ts';

const containing = (text: string): unknown => expect.stringContaining(text);

test('a declared schedule equals the one that the flags make', async () => {
  const { register, inForce } = await following();
  const flags = { store: 'main', every: '2h', keepDaily: '7', withPki: true };
  expect(register.schedules).toMatchObject([await scheduleSpecFromFlags('main', flags)]);
  expect(inForce).toEqual({ key: keys[0], login: 'first', problem: '' });
  expect(JSON.stringify(redactRegistry(register))).not.toContain('hidden-');
});

test('agents that follow it at the same time write the same register', async () => {
  expect((await following()).register).toEqual((await following()).register);
});

test.each<[object, string]>([
  [{ encryptTo: [] }, 'backups.stores.main: backups contain every Secret'],
  [{ encryption: false }, 'encryptTo and encryption: false cannot be used together'],
  [{ encryptTo: ['age1wrong'] }, 'backups.stores.main: '],
  [{ stores: { main: { ...store, existingSecret: 'other' } } }, 'there is no Secret other'],
  [{ stores: { main: { url: '/var/backups' } } }, 'node:///DIR'],
  [{ stores: { main: { url: 'sftp://u@host/dir' } } }, 'hostKey'],
  [{ stores: { main: { url: 's3://etcd/prod', storageClass: 'DEEP_ARCHIVE' } } }, 'neither checked nor restored'],
  [{ stores: {} }, 'store must name one of backups.stores'],
  [
    { schedules: { main: { ...schedule, keepDayly: 7 } } },
    'backups.schedules.main.keepDayly: there is no such setting',
  ],
  [{ schedules: { main: { ...schedule, keepDaily: 0 } } }, 'keepDaily takes a number from 1'],
  [{ schedules: { main: { ...schedule, suspend: 'never' } } }, 'suspend: it is neither true nor false'],
  [{ schedules: { main: { ...schedule, every: '50m' } } }, 'every takes an interval'],
  [{ schedules: { main: { ...schedule, notify: ['/etc/hostname'] } } }, 'neither a URL'],
])('rejects %j, and still gives the last good declaration a rotated Secret', async (change, why) => {
  const cluster = await following();
  await cluster.write('daemonSet', values(change)).write('secret', login('second')).follow();
  expect(cluster.inForce).toEqual({ key: keys[0], login: 'second', problem: containing(why) });
});

test.each([
  ['yes', 'no'],
  ['On', 'OFF'],
  ['y', 'n'],
])('reads %s and %s as booleans, as Helm does', async (yes, no) => {
  const follow = async (on: unknown, off: unknown) => {
    const stores = { main: { ...store, pathStyle: on, encryption: off } };
    const schedules = { main: { ...schedule, suspend: off }, paused: { ...schedule, suspend: on } };
    const text = JSON.stringify(values({ stores, schedules }));
    const { register, problem } = await new Cluster().write('daemonSet', text).follow();
    return { text, result: { problem, stores: register.stores, schedules: register.schedules } };
  };
  const [words, booleans] = [await follow(yes, no), await follow(true, false)];
  expect(words.result).toEqual({ ...booleans.result, problem: '' });
  expect(keepsRecipients(words.text, booleans.text, 'main')).toBe(true);
});

test('rejects text that is not YAML, or has no backups', async () => {
  const cluster = await following();
  for (const text of ['{', 'clusterName: prod']) {
    await cluster.write('daemonSet', text).follow();
    expect(cluster.inForce).toEqual({ key: keys[0], login: 'first', problem: containing('rejected') });
  }
});

test('a store that is down delays a new login, but not a new key', async () => {
  const cluster = await following();
  cluster.isStoreDown = true;
  await cluster.write('daemonSet', values({ encryptTo: [keys[1]] })).follow();
  await cluster.write('secret', login('second')).follow();
  expect(cluster.inForce).toEqual({ key: keys[1], login: 'first', problem: containing('the store is down') });
  cluster.isStoreDown = false;
  expect((await cluster.follow()).inForce).toEqual({ key: keys[1], login: 'second', problem: '' });
});

test("a bad Secret delays neither a new key nor another store's login", async () => {
  const stores = { main: store, spare: { url: 's3://etcd/spare', existingSecret: 'spare' } };
  const cluster = await new Cluster()
    .write('otherSecret', login('first'))
    .write('daemonSet', values({ stores }))
    .follow();
  await cluster.write('otherSecret', login('wrong')).follow();
  await cluster.write('daemonSet', values({ stores, encryptTo: [keys[1]] })).follow();
  expect(cluster.inForce).toEqual({ key: keys[1], login: 'first', problem: containing('the store is down') });
  await cluster.write('secret', login('second')).follow();
  expect(cluster.inForce).toEqual({ key: keys[1], login: 'second', problem: containing('the store is down') });
  expect(cluster.register.stores?.[1]).toMatchObject({ encryptTo: [keys[1]], credentials: { accessKeyId: 'first' } });
  expect((await cluster.write('otherSecret', login('third')).follow()).problem).toBe('');
});

test('keeps the login that an earlier version read from a Secret with unknown names', async () => {
  const cluster = await following();
  // Change the Secret everywhere, as if it had always had these names.
  const rename = (value: unknown): unknown => JSON.parse(JSON.stringify(value).replaceAll('AWS_', 'BACKUP_'));
  cluster.register = v.parse(agentRegistry, rename(cluster.register));
  await cluster.write('secret', { BACKUP_ACCESS_KEY_ID: 'first', BACKUP_SECRET_ACCESS_KEY: 'hidden-first' }).follow();
  expect(cluster.inForce).toMatchObject({ login: 'first', problem: containing('such as AWS_ACCESS_KEY_ID=...') });
  expect(activeStoresOrSchedules(cluster.register.schedules)).toHaveLength(1);
});

test('a Secret cannot name a server or a program', async () => {
  const cluster = await following();
  await cluster.write('secret', { ...login('second'), AWS_ENDPOINT_URL: 'https://s3.example' }).follow();
  expect(cluster.inForce).toMatchObject({ login: 'first', problem: containing('names a server') });
  await cluster.write('secret', { ...login('second'), AWS_REGION: 'cn-north-1' }).follow();
  expect(cluster.register.stores?.[0]?.['options']).toEqual({});
  const notifying = {
    stores: { main: { url: 'node:///b' } },
    schedules: { main: { ...schedule, notifySecret: 's3' } },
  };
  await cluster.write('daemonSet', values(notifying)).write('secret', { url: 'exec://true' }).follow();
  expect(cluster.problem).toContain('must be the URL of a webhook');
  await cluster.write('secret', { url: 'https://hooks.example/a\n' }).follow();
  expect(cluster.register.schedules?.[0]?.['notify']).toEqual(['https://hooks.example/a']);
});

test("a Google key in a Secret may name only Google's token server, unless the values set an endpoint", async () => {
  const pem = generateKeyPairSync('rsa', { modulusLength: 2048 }).privateKey.export({ type: 'pkcs8', format: 'pem' });
  const problemWith = async (url: string, server = {}) => {
    const key = {
      type: 'service_account',
      client_email: 'etcd@prod.iam.gserviceaccount.com',
      private_key: pem,
      token_uri: url,
    };
    const cluster = new Cluster().write('secret', { 'key.json': JSON.stringify(key) });
    const stores = { main: { ...store, url: 'gs://etcd/prod', ...server } };
    return (await cluster.write('daemonSet', values({ stores })).follow()).problem;
  };
  expect(await problemWith('https://oauth2.googleapis.com/token')).toBe('');
  expect(await problemWith('https://tokens.example/token')).toContain("is not Google's");
  expect(await problemWith('https://tokens.example/token', { endpoint: 'https://storage.example' })).toBe('');
});

test('takes over a schedule of the same name without its key, and removes only what it declared', async () => {
  const cluster = new Cluster();
  const byHand = {
    cron: '0 0 * * *',
    store: 'main',
    keep: {},
    encryptTo: [keys[2]],
    by: 'anna',
    at: '2020-01-01T00:00:00Z',
  };
  for (const name of ['main', 'own']) {
    cluster.register = upsertStoreOrSchedule(cluster.register, 'schedules', { name, ...byHand });
  }
  expect((await cluster.follow()).register.schedules?.[0]).not.toHaveProperty('encryptTo');
  await cluster.write('daemonSet', values({ stores: {}, schedules: {} })).follow();
  expect(cluster.problem).toContain('schedule own uses it');
  await cluster.write('daemonSet', values({ schedules: {} })).follow();
  expect(activeStoresOrSchedules(cluster.register.schedules).map(({ name }) => name)).toEqual(['own']);
});

test('an edit renames the cluster, also after a clock has run ahead', async () => {
  const cluster = new Cluster();
  cluster.clockMs += 1e12;
  await cluster.write('daemonSet', values()).follow();
  cluster.clockMs -= 1e12;
  await cluster.write('daemonSet', values({}, 'prod-eu1')).follow();
  expect([cluster.register.cluster?.name, cluster.problem]).toEqual(['prod-eu1', '']);
});

describe('a restore', () => {
  async function restored(): Promise<Cluster> {
    const cluster = await following();
    const snapshot = cluster.etcd;
    await cluster
      .write('daemonSet', values({ encryptTo: [keys[1]] }))
      .write('secret', login('second'))
      .follow();
    return await cluster.follow(snapshot);
  }
  const kept = { key: keys[1], login: 'second' };

  test('revives neither a key nor a login, even after a restart of the pods', async () => {
    const cluster = await restored();
    expect(cluster.inForce).toEqual({ ...kept, problem: containing('older declaration') });
    expect((await cluster.write('daemonSet', values()).follow()).inForce).toMatchObject(kept);
    await cluster.write('daemonSet', values({ encryptTo: [keys[1]] })).follow();
    expect(cluster.inForce).toEqual({ ...kept, problem: containing('older version of the Secret s3') });
    expect((await cluster.write('secret', login('second')).follow()).inForce).toEqual({ ...kept, problem: '' });
  });

  test('is not endorsed by an unrelated edit, even a bad one', async () => {
    const cluster = await restored();
    const hourly = { schedules: { main: { every: '1h' } } };
    for (const edit of [values(hourly), '{', values({ typo: 1 }), values({ encryptTo: keys }), values(hourly)]) {
      await cluster.write('daemonSet', edit).follow();
      expect(cluster.inForce).toEqual({ ...kept, problem: containing('older declaration') });
    }
    await cluster.write('daemonSet', values({ ...hourly, encryptTo: [keys[2]] })).follow();
    expect(cluster.inForce.key).toBe(keys[2]);
    expect((await cluster.write('daemonSet', values()).follow()).inForce.key).toBe(keys[0]);
  });

  test('is overruled by a new revision', async () => {
    const cluster = await restored();
    expect((await cluster.write('daemonSet', values({ revision: 2 })).follow()).inForce.key).toBe(keys[0]);
  });

  test('of a snapshot without the DaemonSet or the Secret changes nothing', async () => {
    const cluster = await following();
    const { etcd, register } = cluster;
    expect((await cluster.follow({ ...etcd, daemonSet: undefined })).problem).toContain('DaemonSet is missing');
    expect((await cluster.follow({ ...etcd, secret: undefined })).problem).toContain('Secret s3 is missing');
    expect(cluster.register).toEqual(register);
  });

  test("of install's DaemonSet hands the settings to the commands, and a second restore doesn't take them back", async () => {
    const cluster = await following();
    const snapshot = cluster.etcd;
    await cluster.write('daemonSet', '').follow();
    expect((await cluster.follow(snapshot)).register.stores?.[0]).not.toHaveProperty('declared');
    expect((await cluster.write('daemonSet', values()).follow()).register.stores?.[0]).not.toHaveProperty('declared');
    expect(cluster.inForce).toEqual({ key: keys[0], login: 'first', problem: containing('older declaration') });
  });

  test.each(['', values()])('of a snapshot from before Helm warns, until the DaemonSet is replaced', async (next) => {
    const cluster = new Cluster();
    const snapshot = cluster.write('daemonSet', '').etcd;
    cluster.etcd = { ...snapshot, daemonSet: undefined };
    await cluster.write('daemonSet', values()).follow();
    expect((await cluster.follow(snapshot)).register.stores?.[0]).toHaveProperty('declared');
    expect(cluster.problem).toContain('without a declaration');
    cluster.etcd = { ...snapshot, daemonSet: undefined };
    await cluster.write('daemonSet', next).follow();
    expect([cluster.problem, cluster.register.stores?.[0]?.['declared'] === undefined]).toEqual(['', next === '']);
  });

  test("of production's snapshot never makes a staging copy follow production", async () => {
    const [staging, production] = [await following('staging'), new Cluster()];
    production.write('daemonSet', values({ encryptTo: [keys[2]] })).write('secret', login('production'));
    const own = { key: keys[0], login: 'first' };
    expect((await staging.follow(production.etcd)).inForce).toEqual({
      ...own,
      problem: containing('for the cluster prod'),
    });
    staging.clockMs += 3_600_000;
    expect((await staging.write('daemonSet', values({ encryptTo: [keys[1]] })).follow()).inForce).toMatchObject(own);
    await staging.write('daemonSet', values({ revision: 2 }, 'staging')).follow();
    production.clockMs += 7_200_000;
    await staging.follow(production.write('daemonSet', values({ encryptTo: [keys[1]] })).etcd);
    expect([staging.register.cluster?.name, staging.inForce]).toMatchObject(['staging', own]);
  });

  test('in a rehearsal, whose agents know no declaration, sets up no backups', async () => {
    const rehearsal = await new Cluster('prod-rehearsal').follow(new Cluster().etcd);
    expect(rehearsal.register.stores).toBeUndefined();
  });

  test('by rebuild keeps the key that rebuild chose, until the declared key or revision changes', async () => {
    const cluster = await following();
    cluster.register = withOnlyRecipients(cluster.register, [keys[2]]);
    await cluster.write('secret', login('second')).follow();
    expect(cluster.inForce).toEqual({ key: keys[2], login: 'second', problem: containing('another key') });
    await cluster.write('daemonSet', values({ schedules: { main: { every: '1h' } } })).follow();
    expect(cluster.inForce).toMatchObject({ key: keys[2], problem: containing('another key') });
    expect((await cluster.write('daemonSet', values({ revision: 2 })).follow()).inForce).toMatchObject({
      key: keys[0],
      problem: '',
    });
  });

  test('never changes the key, and an edit always does, in any order', async () => {
    const step = fc.oneof(fc.record({ key: fc.constantFrom(...keys) }), fc.record({ snapshot: fc.nat() }));
    const play = async (steps: readonly ({ key: string } | { snapshot: number })[]) => {
      const cluster = await following();
      const snapshots = [cluster.etcd];
      let wanted: string = keys[0];
      for (const step of steps) {
        if ('snapshot' in step) await cluster.follow(snapshots[step.snapshot % snapshots.length]);
        // Applying what the cluster already has writes nothing.
        else if (cluster.etcd.daemonSet?.content.includes(step.key) === false) {
          snapshots.push((await cluster.write('daemonSet', values({ encryptTo: [step.key] })).follow()).etcd);
          wanted = step.key;
        }
        expect(cluster.inForce.key).toBe(wanted);
      }
    };
    await fc.assert(fc.asyncProperty(fc.array(step, { maxLength: 10 }), play), { numRuns: 30 });
  });
});

test('a reinstalled cluster on the same machines gets its new UID recorded', async () => {
  const cluster = await following();
  cluster.etcd = { clusterUid: 'new' };
  await cluster
    .write('secret', login('second'))
    .write('daemonSet', values({ encryptTo: [keys[1]] }))
    .follow();
  expect([cluster.register.cluster?.uid, cluster.inForce]).toEqual([
    'new',
    { key: keys[1], login: 'second', problem: '' },
  ]);
});

describe('agents that have never followed a declaration', () => {
  async function onSnapshot(name: string, etcdId = 'second'): Promise<Cluster> {
    const cluster = new Cluster(name);
    cluster.etcdId = etcdId;
    return await cluster.follow((await following()).etcd);
  }

  test.each(['prod', 'kubernetes'])(
    'and are named %s leave a restored one alone until its revision changes',
    async (name) => {
      const copy = await onSnapshot(name);
      await copy.write('daemonSet', values({ schedules: { main: { every: '1h' } } })).follow();
      expect([copy.register.cluster?.name, copy.register.stores]).toEqual([name, undefined]);
      expect(copy.problem).toContain('other agents followed');
      await copy.write('daemonSet', values({ encryptTo: [keys[1]], revision: 2 })).follow();
      expect(copy.inForce).toEqual({ key: keys[1], login: 'first', problem: '' });
    },
  );

  test('follow it if only the machines are new', async () => {
    expect((await onSnapshot('prod', 'first')).inForce).toMatchObject({ key: keys[0], problem: '' });
  });

  test('follow a new DaemonSet, as after a reinstall or an adoption', async () => {
    const cluster = await onSnapshot('prod');
    cluster.etcd = { ...cluster.etcd, daemonSet: undefined };
    expect((await cluster.write('daemonSet', values()).follow()).inForce).toMatchObject({ key: keys[0], problem: '' });
  });
});

test.each([
  ['renames the cluster', 'first', 'renamed'],
  ['is ignored if it may have come with a restore', 'restored', 'prod'],
])('a new deployment with another name %s', async (_outcome, etcdId, name) => {
  const cluster = await following();
  await cluster.follow({ ...cluster.etcd, daemonSet: undefined });
  cluster.etcdId = etcdId;
  await cluster.write('daemonSet', values({}, 'renamed')).follow();
  expect(cluster.register.cluster?.name).toBe(name);
});

test('the mark tells a deleted DaemonSet from one that a restore has lost', async () => {
  const cluster = await following();
  const pruned = { ...cluster.etcd, daemonSet: undefined };
  await (await cluster.follow(pruned)).write('daemonSet', values()).follow();
  const { daemonSet, ...deleted } = cluster.etcd;
  const isDeleted = async (etcd: Etcd) => daemonSet && (await (await cluster.follow(etcd)).markOf(daemonSet).isOwn());
  expect(await isDeleted(deleted)).toBe(true);
  expect(await isDeleted(pruned)).toBe(false);
  expect(await isDeleted({ clusterUid: deleted.clusterUid })).toBe(false);
  cluster.etcdId = 'restored';
  expect(await isDeleted(deleted)).toBe(false);
});
