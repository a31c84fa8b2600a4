/** Lints the chart, and checks what Helm makes of it. */
import { beforeAll, expect, test } from '@jest/globals';
import { generateIdentity, identityToRecipient } from 'age-encryption';
import { globSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { parse, parseAllDocuments } from 'yaml';
import { readConfiguration } from '../../../agent/configuration.ts';
import { parseDeclaration } from '../../../agent/declaration/schema.ts';
import { renderAgentStaticPod } from '../../../agent/install/supervisor.ts';
import { limitsIn, renderAgentSystemdUnit } from '../../../agent/install/unit.ts';
import { declarationAnnotation } from '../../../core/cluster/access/declaration.ts';
import { installationObjects } from '../../../plugin/deliver/pods/objects.ts';
import { attempt } from '../../lab/command.ts';
import { helmProgram } from '../../lab/fetch-helm.ts';
import { checkout } from '../../lab/where.ts';
import { done } from '../../support/local/expect-code.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

interface Pod {
  metadata: { labels: Record<string, string>; annotations: Record<string, string> };
  spec: { containers: { image: string; env: { name: string; value?: string; valueFrom?: object }[] }[] };
}
interface Rendered {
  kind: string;
  metadata: { name: string; labels: Record<string, string>; annotations?: Record<string, string> };
  spec?: { template: Pod; groups?: { rules: { alert: string }[] }[] };
}

const chart = join(checkout, 'manifests/chart');
const recipient = await identityToRecipient(await generateIdentity());
/** The example in the docs. */
const example = /```yaml\n([^`]*)```/.exec(readFileSync(join(checkout, 'docs/guides/gitops.md'), 'utf8'))?.[1] ?? '';
const values = example.replace('age1...', recipient);

beforeAll(helmProgram, 120_000);

async function helm(command: 'lint' | 'template', ...argv: readonly string[]) {
  const folder = temporaryFolder();
  writeFileSync(join(folder, 'values.yaml'), values);
  const own = ['-n', 'kubectl-etcd', '-f', join(folder, 'values.yaml')];
  return await attempt([await helmProgram(), command, chart, ...own, ...argv], { env: { HOME: folder } });
}

async function rendered(...argv: readonly string[]): Promise<Rendered[]> {
  const { stdout } = done(await helm('template', ...argv));
  return parseAllDocuments(stdout).map((document) => document.toJS() as Rendered);
}

const podOf = (objects: readonly Rendered[]) => objects.find(({ kind }) => kind === 'DaemonSet')?.spec?.template;

const alertsIn = (objects: readonly Rendered[]) =>
  objects
    .flatMap(({ spec }) => spec?.groups ?? [])
    .flatMap(({ rules }) => rules)
    .sort((a, b) => a.alert.localeCompare(b.alert));

test('passes helm lint, and renders the same every time', async () => {
  done(await helm('lint', '--strict'));
  expect(await rendered()).toEqual(await rendered());
});

test('the agents understand the declaration', async () => {
  const { clusterName, backups } = parseDeclaration(
    podOf(await rendered())?.metadata.annotations[declarationAnnotation] ?? '',
  );
  expect({ clusterName, backups }).toEqual({
    clusterName: 'prod-eu1',
    backups: {
      encryptTo: [recipient],
      stores: { main: { url: 's3://etcd-backups/prod-eu1', existingSecret: 's3-credentials' } },
      schedules: { main: { store: 'main', every: '2h', keepDaily: '7', drill: '0 5 * * 0' } },
    },
  });
});

test("has install's objects, plus what the kustomize component adds", async () => {
  const component = parse(readFileSync(join(checkout, 'manifests/declared/kustomization.yaml'), 'utf8')) as {
    patches: { patch: string }[];
  };
  const added = podOf([parse(component.patches[0]?.patch ?? '') as Rendered])?.spec.containers[0]?.env ?? [];
  const ofInstall = JSON.parse(JSON.stringify(installationObjects({ clusterName: 'prod-eu1' }))) as Rendered[];
  podOf(ofInstall)?.spec.containers[0]?.env.push(...added);
  const ofChart = await rendered('--skip-tests', '--set', 'monitoring.enabled=false,namespace.create=true');
  const bookkeeping = /^helm\.sh\/|^argocd\.|\/(?:instance|managed-by|template|declaration)$/;
  const comparable = (objects: readonly Rendered[]): unknown =>
    JSON.parse(
      JSON.stringify(Object.fromEntries(objects.map((object) => [object.kind, object])), (key, value: unknown) => {
        if (key !== 'env') return bookkeeping.test(key) ? undefined : value;
        const variables = (value as { name: string }[]).filter(({ name }) => !/_(?:AUTO_ENROLL|INSTALLED)$/.test(name));
        return Object.fromEntries(variables.map((variable) => [variable.name, variable]));
      }),
    );
  expect(comparable(ofChart)).toEqual(comparable(ofInstall));
});

test('monitoring opens the metrics, and is left out only where the operator is known to be missing', async () => {
  const objects = await rendered('--set', 'metrics=:2388,monitoring.labels.release=prometheus');
  const monitor = objects.find(({ kind }) => kind === 'PodMonitor');
  expect(monitor?.metadata.labels['release']).toBe('prometheus');
  expect(JSON.stringify(monitor)).toContain('$1:2388');
  expect(podOf(await rendered())?.spec.containers[0]?.env).toContainEqual({
    name: 'KUBECTL_ETCD_METRICS',
    value: ':2382',
  });
  const rules = parse(readFileSync(join(checkout, 'manifests/monitoring/prometheusrule.yaml'), 'utf8')) as Rendered;
  expect(alertsIn(await rendered())).toEqual(alertsIn([rules]));
  expect((await rendered('--api-versions', 'apps/v1/DaemonSet')).map(({ kind }) => kind)).not.toContain('PodMonitor');
});

test("takes the usual values, which can't replace the label that the plugin looks for", async () => {
  const given = {
    image: { repository: 'registry.example/agent', tag: 'v9' },
    imagePullSecrets: [{ name: 'pull' }],
    commonLabels: { team: 'platform', 'app.kubernetes.io/name': 'other' },
    tolerations: [{ key: 'dedicated', operator: 'Exists' }],
    resources: { requests: { cpu: '1' } },
  };
  const objects = await rendered('--set-json', JSON.stringify(given));
  const { imagePullSecrets, tolerations, resources } = given;
  expect(podOf(objects)).toMatchObject({
    metadata: { labels: { team: 'platform', 'app.kubernetes.io/name': 'kubectl-etcd-agent' } },
    spec: { imagePullSecrets, tolerations, containers: [{ image: 'registry.example/agent:v9', resources }] },
  });
  expect(objects.filter(({ metadata }) => metadata.labels['team'] !== 'platform')).toEqual([]);
});

test('only the alert for missing agents outlives the release, unless the values say otherwise', async () => {
  const kept = async (value: string) =>
    (await rendered('--set', value)).filter(
      ({ metadata }) => metadata.annotations?.['helm.sh/resource-policy'] === 'keep',
    );
  const objects = await kept('monitoring.absentAlert.namespace=monitoring');
  const annotations = { 'argocd.argoproj.io/sync-options': 'Delete=false,Prune=false' };
  expect(objects).toMatchObject([{ metadata: { name: 'release-name-absent', namespace: 'monitoring', annotations } }]);
  expect(alertsIn(objects)).toMatchObject([{ alert: 'EtcdAgentsAbsent' }]);
  expect(await kept('monitoring.absentAlert.keep=false')).toEqual([]);
});

test.each([
  ['backups.schedules.main.suspend=false', 'PostSync'],
  ['backups.schedules.main.suspend=true', undefined],
  ['argoCd.postSyncHook=false', undefined],
])("with %s, the test's hook for Argo CD is %s", async (setting, hook) => {
  const objects = await rendered('--set', setting);
  const { annotations = {} } = objects.find(({ kind }) => kind === 'Pod')?.metadata ?? {};
  expect([annotations['helm.sh/hook'], annotations['argocd.argoproj.io/hook']]).toEqual(['test', hook]);
});

test('accepts annotations, nodeSelector and affinity, and keeps the pods on the control plane', async () => {
  const requiring = (terms: object[][]) => ({
    nodeAffinity: {
      requiredDuringSchedulingIgnoredDuringExecution: {
        nodeSelectorTerms: terms.map((matchExpressions) => ({ matchExpressions })),
      },
    },
  });
  const zones = ['a', 'b'].map((zone) => ({ key: 'zone', operator: 'In', values: [zone] }));
  const roles = ['control-plane', 'master', 'controlplane', 'etcd'].map((role) => ({
    key: `node-role.kubernetes.io/${role}`,
    operator: 'Exists',
  }));
  const [annotations, nodeSelector] = [{ team: 'platform' }, { disk: 'ssd' }];
  const objects = await rendered(
    '--set-json',
    JSON.stringify({ annotations, nodeSelector, affinity: requiring(zones.map((zone) => [zone])) }),
  );
  const spec = { nodeSelector, affinity: requiring(zones.flatMap((zone) => roles.map((role) => [role, zone]))) };
  expect(objects.filter(({ kind }) => ['DaemonSet', 'Pod'].includes(kind))).toMatchObject([
    { metadata: { annotations }, spec: { template: { spec } } },
    { spec },
  ]);
});

test("the agent's limits reach its unit and its static pod", async () => {
  const env =
    podOf(await rendered('--set', 'agent.limits.memory=1.5Gi,agent.limits.cpu=0.5'))?.spec.containers[0]?.env ?? [];
  const { variables, stateDirectory } = readConfiguration(
    Object.fromEntries(env.map(({ name, value }) => [name, value])),
  );
  expect(renderAgentSystemdUnit(stateDirectory, limitsIn(variables))).toContain('\nMemoryMax=1536M\nCPUQuota=50%\n');
  expect(parse(renderAgentStaticPod({ image: 'agent', stateDirectory, variables }))).toMatchObject({
    spec: { containers: [{ resources: { limits: { memory: '1536Mi', cpu: '500m' } } }] },
  });
});

test('a removal deletes the keys from the nodes, unless agent.keepKeys is set', async () => {
  const deletesKeys = expect.arrayContaining([{ name: 'KUBECTL_ETCD_KEEP_KEYS', value: 'false' }]);
  expect(podOf(await rendered())?.spec.containers[0]?.env).toEqual(deletesKeys);
  expect(podOf(await rendered('--set', 'agent.keepKeys=true'))?.spec.containers[0]?.env).not.toEqual(deletesKeys);
});

test('renders the same without the defaults that --reuse-values drops', async () => {
  expect(await rendered('--set', 'agent=null,argoCd=null,affinity=null,monitoring.absentAlert=null')).toEqual(
    await rendered(),
  );
});

test('unencrypted backups need a value of their own', async () => {
  expect((await helm('template', '--set-json', 'backups.encryptTo=[]')).stderr).toContain('backups.encryption: false');
  done(await helm('template', '--set-json', 'backups.encryptTo=[],backups.encryption=false'));
});

test.each([
  ['clusterName=', 'set clusterName'],
  ['port=2379', 'etcd itself uses'],
  ['backups.encryption=false', 'cannot be used together'],
  ['backups.stores.main.url=/var/backups', 'url'],
  ['backups.schedules.main.keepDayly=7', 'keepDayly'],
  ['backups.schedules.main.keepDaily=0', 'keepDaily'],
  ['backups.schedules.main.every=50m', 'every takes an interval that divides evenly'],
  ['backups.schedules.main.drill=weekly', 'drill takes a cron expression'],
  ['backups.schedules.main.jitter=5', 'jitter takes a duration'],
  ['backups.schedules.main.cron=0 3 * * *', 'either every or cron'],
  ['backups.schedules.main.store=other', 'must name one of backups.stores'],
  ['agent.limits.memory=64Mi', 'at least 256Mi'],
  ['agent.limits.cpu=fast', 'at least 100m'],
  ['agent.runIn=pod,agent.limits.cpu=1', 'use resources.limits'],
  ['metrics=none', 'Prometheus can reach'],
])('rejects %s', async (value, why) => {
  expect(await helm('template', '--set', value)).toMatchObject({ code: 1, stderr: expect.stringContaining(why) });
});

test.each([
  ['backups.encryptTo={AGE-SECRET-KEY-1HIDDEN}', 'backups.encryptTo takes public keys'],
  ['backups.stores.main.encryptTo={AGE-SECRET-KEY-1HIDDEN}', 'main.encryptTo takes public keys'],
  ['backups.stores.main.url=s3://AK:HIDDEN@bucket/prod', 'url must not contain a password'],
  ['backups.stores.main.url=s3://AK:HIDDEN/x@bucket/prod', 'url must not contain a password'],
  ['backups.stores.main.endpoint=ftp://me:HIDDEN@s3.example', 'endpoint must not contain a password'],
  ['backups.schedules.main.notify={https://me:HIDDEN@chat.example}', 'notifySecret'],
])('rejects %s without printing it', async (value, why) => {
  const { code, stdout, stderr } = await helm('template', '--set', value);
  expect({ code, stderr }).toEqual({ code: 1, stderr: expect.stringContaining(why) });
  expect(stdout + stderr).not.toContain('HIDDEN');
});

test('takes a jitter of 0, a single host key, and URLs with a user or a port', async () => {
  const store = { url: 'sftp://me@host.example:2222/a@b', hostKey: 'ssh-ed25519 AAAA' };
  const main = { jitter: 0, notify: ['http://10.0.0.1:8080/a@b'] };
  const objects = await rendered(
    '--set-json',
    JSON.stringify({ backups: { stores: { main: store }, schedules: { main } } }),
  );
  expect(parseDeclaration(podOf(objects)?.metadata.annotations[declarationAnnotation] ?? '').backups).toMatchObject({
    stores: { main: { ...store, hostKey: [store.hostKey] } },
    schedules: { main: { ...main, jitter: '0' } },
  });
});

test('accepts the namespace default only without a cluster', async () => {
  done(await helm('template', '-n', 'default'));
  const { stderr } = await helm('template', '-n', 'default', '--api-versions', 'apps/v1/DaemonSet');
  expect(stderr).toContain('add --namespace kubectl-etcd');
});

test.each(globSync('test/released/data/*/declaration', { cwd: checkout }))(
  'the released values in %s still give the same declaration',
  async (sample) => {
    const argv = ['template', chart, '-n', 'kubectl-etcd', '-f', join(checkout, sample, 'values.yaml')];
    const { stdout } = done(await attempt([await helmProgram(), ...argv]));
    const pod = podOf(parseAllDocuments(stdout).map((document) => document.toJS() as Rendered));
    const { daemonSet } = JSON.parse(readFileSync(join(checkout, sample, 'objects.json'), 'utf8')) as {
      daemonSet: { content: string };
    };
    expect(parse(pod?.metadata.annotations[declarationAnnotation] ?? '')).toEqual(parse(daemonSet.content));
  },
);
