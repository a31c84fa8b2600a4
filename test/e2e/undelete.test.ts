import { afterAll, expect } from '@jest/globals';
import { randomBytes } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { done } from '../local/expect-code.ts';
import { eventually } from '../local/local-kubernetes.ts';
import { comparable, shopKinds, shopObjects, widgetDefinition } from '../local/shop.ts';
import { encrypts } from './encrypts.ts';
import { makeLabAnew } from './injuries.ts';
import { openStage, testAll, type Stage } from './stage.ts';

const caseMs = 600_000;
let stage: Stage | undefined;

afterAll(() => stage?.close());

testAll(
  'a namespace comes back after compaction, without any backup and from a backup',
  async () => {
    const here = (stage = await openStage());
    const kubectl = (line: string) => here.kubectl(...line.split(' '));
    const plugin = async (line: string) => done(await here.plugin(line.split(' ')));
    const create = async (...items: object[]) => {
      writeFileSync(join(here.work, 'list.json'), JSON.stringify({ apiVersion: 'v1', kind: 'List', items }));
      await kubectl(`create -n shop -f ${join(here.work, 'list.json')}`);
    };
    const secret = randomBytes(32).toString('base64');
    await Promise.all(here.lab.nodes.map(({ name }) => here.shell(name, encrypts(secret))));
    await eventually(async () => {
      await kubectl('delete secret probe --ignore-not-found');
      await kubectl('create secret generic probe');
      expect((await here.lab.etcdctl('cp1', ['get', '/registry/secrets/default/probe'])).stdout).toContain('k8s:enc:');
    }, 150_000);
    await here.lab.untilHealthy({ timeoutMs: 150_000 });
    await Promise.all(
      here.lab.nodes.map(({ name }) => here.shell(name, 'mkdir -p /srv/disk && echo orders > /srv/disk/data')),
    );
    const etcdImage = await kubectl('get pod etcd-cp1 -n kube-system -o jsonpath={.spec.containers[0].image}');
    await kubectl('create namespace shop');
    await create(widgetDefinition);
    await kubectl('wait --for=condition=Established crd/widgets.example.com');
    const job = { image: etcdImage, command: ['etcd', '--version'] };
    await create(...shopObjects({ image: 'k8s.gcr.io/pause:3.2', path: '/srv/disk', job }));
    await kubectl('wait job/migrate -n shop --for=condition=Complete --timeout=120s');
    const untilRunning = () =>
      eventually(() => kubectl('wait pod/db-0 -n shop --for=condition=Ready --timeout=20s'), 120_000);
    const contents = async () => comparable(await kubectl(`get ${shopKinds} -n shop -o json`));
    await untilRunning();
    const before = await contents();

    for (const [flags, source] of [
      ['--no-backups', 'log on'],
      ['--no-log', 'backup'],
    ] as const) {
      if (source === 'backup') {
        await plugin('store add undelete node:///var/backups/undelete');
        await plugin('snapshot save --store undelete');
      }
      await kubectl('delete namespace/shop');
      await kubectl('delete crd/widgets.example.com');
      await plugin('compact --revision latest --yes --cluster-name demo');
      const ran = await here.plugin(['undelete', 'namespace/shop', flags]);
      expect(ran.stderr).toMatch(new RegExp(`^Using .* from: .*${source}`, 'm'));
      // Without the log, nothing shows that there was no change between the backup and the deletion.
      if (source === 'backup') expect(ran.stderr).toContain('may not be the last state');
      else done(ran);
      await untilRunning();
      expect(await contents()).toEqual(before);
      expect(await kubectl('get pods -n shop -o name')).toBe('pod/db-0\n');
      const node = await kubectl('get pod db-0 -n shop -o jsonpath={.spec.nodeName}');
      expect(await here.shell(node, 'cat /srv/disk/data')).toBe('orders\n');
    }
    // Later stories expect a cluster without encryption at rest.
    await makeLabAnew(here);
  },
  caseMs,
);
