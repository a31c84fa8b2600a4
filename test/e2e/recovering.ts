/** The shared fixture for recovery tests in the lab. */
import { expect } from '@jest/globals';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Ran } from '../support/local/run-plugin.ts';
import { clusterName, openStage } from './stage.ts';
import type { Stage } from './stage.ts';
import { done } from '../support/local/expect-code.ts';
import { until } from '../support/local/until.ts';

export const recoverCaseMs = 400_000;
export const nodes = ['cp1', 'cp2', 'cp3'];
export const consent = ['--yes', '--cluster-name', clusterName];
const kept = 'recover-kept';
/** The plugin that the agent installs on every node. */
export const onNode = '/usr/local/bin/kubectl-etcd';

/** A stage with a ConfigMap that must survive every recovery. */
export class Recovering {
  readonly stage: Stage;

  private constructor(stage: Stage) {
    this.stage = stage;
  }

  /** @param given a stage whose agents are installed. By default, a new one is opened. */
  static async open(given?: Stage): Promise<Recovering> {
    const stage = given ?? (await openStage());
    await stage.kubectl('-n', 'default', 'delete', 'configmap', kept, '--ignore-not-found');
    await stage.kubectl('-n', 'default', 'create', 'configmap', kept, '--from-literal=a=b');
    return new Recovering(stage);
  }

  async close(): Promise<void> {
    const { stage } = this;
    await stage.untilWell();
    await stage.kubectl('-n', 'default', 'delete', 'configmap', kept, '--ignore-not-found');
    await stage.plugin(['kept', 'delete', '--all', ...consent]);
    // Delete the operation history, because even an uninstall leaves it behind.
    for (const node of nodes) await stage.shell(node, 'rm -rf /var/lib/kubectl-etcd/operations');
    await stage.close();
  }

  /** Runs the plugin with the access file, because the API server is down. */
  plugin(...argv: string[]): Promise<Ran> {
    return this.stage.plugin([...argv, '--access', this.stage.accessFile]);
  }

  /** Runs the plugin as root on a node, through the local agent. */
  on(node: string, ...argv: string[]) {
    return this.stage.lab.on(node, [onNode, ...argv], { timeoutMs: 300_000 });
  }

  async keptIsThere(): Promise<void> {
    expect(await this.stage.kubectl('-n', 'default', 'get', 'configmap', kept, '-o', 'jsonpath={.data.a}')).toBe('b');
  }

  async annotate(): Promise<void> {
    await this.stage.kubectl('-n', 'default', 'annotate', 'configmap', kept, 'alone=yes', '--overwrite');
  }

  /** Expects that neither a manifest nor the running etcd has --force-new-cluster. */
  async expectNoFlag(node: string): Promise<void> {
    const look = "grep -rl force-new-cluster /etc/kubernetes/manifests; tr '\\0' ' ' < /proc/$(pidof etcd)/cmdline";
    const found = await this.stage.shell(node, look);
    expect(found).not.toContain('force-new-cluster');
    expect(found).toContain('--initial-cluster-state=existing');
  }

  async expectWhole(): Promise<void> {
    await this.stage.lab.untilHealthy({ timeoutMs: 120_000 });
    const { stdout } = done(await this.plugin('status'));
    expect(stdout).toMatch(/MEMBERS 3 of 3 healthy/);
    await this.keptIsThere();
    for (const node of nodes) await this.expectNoFlag(node);
  }

  /** Returns the member names in a node's --initial-cluster flag. */
  async initialCluster(node: string): Promise<string[]> {
    const line = await this.stage.shell(node, "grep -o 'initial-cluster=.*' /etc/kubernetes/manifests/etcd.yaml");
    return [...line.matchAll(/(cp\d)=/g)].map(([, name = '']) => name).sort();
  }

  /** Waits until quorum is lost. A leader that has lost its followers steps down within one election timeout. */
  async untilNoQuorum(status = () => this.plugin('status') as Promise<{ code: number | null }>): Promise<void> {
    await until(async () => (await status()).code === 4, { timeoutMs: 60_000, intervalMs: 500 });
  }

  /**
   * Waits until the node is fenced and its agent is reachable. The other nodes report the fence earlier, but a rejoin
   * needs the node's own agent.
   */
  async untilFenced(node: string): Promise<void> {
    await this.stage.shell(
      node,
      `for i in $(seq 300); do ${onNode} version > /dev/null && exit 0; sleep 0.2; done; exit 1`,
    );
    for (const endMs = Date.now() + 120_000; ;) {
      const { stdout, stderr } = await this.plugin('status');
      const said = `${stdout}${stderr}`;
      // On a busy machine, the agent responds locally before it responds to other nodes.
      if (said.includes(`${node}: fenced`) && !said.includes(`${node}: the agent is not ready`)) return;
      if (Date.now() > endMs) throw new Error(`${node} is not fenced, or not reached: ${said}`);
      await sleep(500);
    }
  }
}
