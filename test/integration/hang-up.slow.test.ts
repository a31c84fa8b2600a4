/** The agent must survive a client that disconnects at any moment, for example on Ctrl-C or when a laptop sleeps. */
import { describe, expect } from '@jest/globals';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { fillEtcd } from '../bench/fill.ts';
import type { LocalCluster } from '../support/local/local-cluster.ts';
import { runPlugin, type RunOptions } from '../support/local/run-plugin.ts';
import { testRows } from '../support/local/tier.ts';
import { done } from '../support/local/expect-code.ts';
import { useLocalCluster } from '../support/local/use-cluster.ts';

const killCount = 12;

/**
 * Large enough that the agent reads the database file instead of etcd's stream, and larger than all flow-control
 * windows on the way.
 */
const databaseBytes = 12e6;

describe('the agents survive a plugin killed at any moment', () => {
  let work: string;
  let cluster: LocalCluster;
  /** Kill times that span a whole save. Fixed times would all come before the first connection on a slow machine. */
  let momentsMs: number[];
  useLocalCluster({ tls: true }, async (ready) => {
    ({ cluster, work } = ready);
    const etcd = { url: cluster.member('n1').clientUrl, credentials: {} };
    await fillEtcd({ etcd, filling: 'random', databaseBytes });
    const { tookMs } = done(await plugin(['snapshot', 'save', 'good.db']));
    momentsMs = Array.from({ length: killCount }, (_, at) => (tookMs * (at + 1)) / killCount);
  });
  const plugin = (argv: readonly string[], options: RunOptions = {}) =>
    runPlugin(argv, { environment: { ...cluster.environment, HOME: work }, cwd: work, ...options });

  testRows<[what: string, argv: (at: number) => string[]]>({
    usual: [['snapshot save', (at: number) => ['snapshot', 'save', `${at}.db`]]],
    others: [
      ['snapshot save to a node', () => ['snapshot', 'save', `node://${join(work, 'backups')}`, '--no-encryption']],
      ['snapshot diff', () => ['snapshot', 'diff', 'good.db']],
      ['status', () => ['status']],
      ['doctor', () => ['doctor']],
      ['logs', () => ['logs', 'n1', '--follow']],
    ],
  })(
    'during %s',
    async (_, argv) => {
      for (const [at, momentMs] of momentsMs.entries()) {
        await plugin(argv(at), { meanwhile: (child) => void sleep(momentMs).then(() => child.kill('SIGKILL')) });
      }
      expect(cluster.members.map(({ agent }) => agent.exitCode ?? agent.signalCode)).toEqual([null, null, null]);
      expect(await plugin(['version'])).toMatchObject({ code: 0, stderr: '' });
    },
    60_000,
  );
});
