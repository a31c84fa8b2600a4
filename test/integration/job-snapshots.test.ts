/** Tests that `doctor` knows of the snapshots that a CronJob takes, with a real etcd and agent. */
import { expect, test } from '@jest/globals';
import { done } from '../support/local/expect-code.ts';
import type { LocalCluster } from '../support/local/local-cluster.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { useLocalCluster } from '../support/local/use-cluster.ts';

let work: string;
let cluster: LocalCluster;
const plugin = (line: string) => runPlugin(line.split(' '), { environment: cluster.environment, cwd: work });

useLocalCluster({ tls: true, members: 1 }, (ready) => {
  ({ cluster, work } = ready);
});

test("doctor counts a job's snapshot, but not one that an administrator saved to a file", async () => {
  const diagnose = async () => (await plugin('doctor -o json')).stdout;
  done(await plugin('snapshot save own.db'));
  expect(await diagnose()).toContain('no-recent-snapshot');
  done(await plugin('access save job.json --name nightly --role backup'));
  done(await plugin('snapshot save ./volume/ --access job.json'));
  const report = await diagnose();
  expect(report).not.toContain('no-recent-snapshot');
  expect(report).toMatch(/the job nightly took a snapshot \d+s ago/);
}, 120_000);
