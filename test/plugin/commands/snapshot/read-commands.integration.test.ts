/** Runs the commands that read a snapshot file as processes, on snapshots of a real etcd and a real API server. */
import { spawnSync } from 'node:child_process';
import { describe, expect, test } from '@jest/globals';
import { fixtures, readFixture, resealed, temporaryFile } from '../../../core/data/snapshot/fixtures/fixtures.ts';
import { pluginProgram } from '../../../support/local/local-cluster.ts';
import { testRows } from '../../../support/local/tier.ts';

const { kubernetes, etcd35 } = fixtures;

function run(...words: string[]): { readonly exit: number | null; readonly out: string; readonly said: string } {
  const { status, stdout, stderr } = spawnSync(pluginProgram, ['snapshot', ...words], { encoding: 'utf8' });
  return { exit: status, out: stdout, said: stderr };
}

describe('kubectl etcd snapshot', () => {
  test('diff finds values that differ at the same revision, and hides those of Secrets', async () => {
    const text = (await readFixture('kubernetes')).toString('latin1');
    const edited = text.replaceAll('hunter2', 'hunter3').replaceAll('"size":7', '"size":8');
    await using other = await temporaryFile(resealed(Buffer.from(edited, 'latin1')));
    expect(run('diff', kubernetes, other.path, '-o', 'wide').out.split('\n')).toEqual([
      'CHANGE    RESOURCE              NAMESPACE   NAME    FIELD',
      'changed   widgets.example.com   shop        blue    spec.size: 7 -> 8',
      'changed   secrets               shop        plain   data.password: changed',
      '',
    ]);
    expect(run('diff', kubernetes, other.path, '--kind', 'Widget').out).toMatch(
      /^Deleted: +nothing\nCreated: +nothing\nChanged: +1 widget.example.com \(shop\/blue\)\n/,
    );
  });

  testRows<[words: string[], exit: number, out: RegExp]>({
    usual: [
      [['status', etcd35], 0, /^HASH +c4c562e1\nREVISION +67 \(compacted at 30\)\nLIVE KEYS +23 /],
      [
        ['ls', kubernetes, 'secrets', '-n', 'shop'],
        0,
        /^shop +plain +\d+ +2026-\S+Z\nshop +sealed +\d+ +encrypted by aescbc with key key1$/m,
      ],
      [
        ['get', kubernetes, 'deploy', 'cart', '-n', 'shop'],
        0,
        /^apiVersion: apps\/v1\nkind: Deployment\n[\s\S]*maxSurge: 25%/,
      ],
      [['get', kubernetes, 'secret', 'plain', '-n', 'shop', '-o', 'raw'], 0, /^k8s\0/],
      [['keys', etcd35, '/registry/key1', '--revision', '50'], 0, /^\/registry\/key1\n\/registry\/key10\n/],
      [['usage', kubernetes], 0, /^48\.0 KiB: .* live .* history .* free .* overhead/],
    ],
    others: [
      [
        ['status', etcd35, '-o', 'json'],
        0,
        /^\{\n {2}"hash": 3301270241,\n {2}"revision": 67,\n {2}"totalKey": 67,\n {2}"totalSize": 65536,/,
      ],
      [['ls', kubernetes], 0, /^RESOURCE +OBJECTS\n[\s\S]*^secrets +2$/m],
      [['ls', kubernetes, 'deploy', '-A', '-o', 'name'], 0, /^deployments\/cart\n$/],
      [['ls', kubernetes, 'widget', '-o', 'name'], 0, /^widgets\.example\.com\/blue\n$/],
      [['get', kubernetes, 'widgets', 'blue', '-n', 'shop', '-o', 'json'], 0, /"kind": "Widget"/],
      [['ls', kubernetes, '-n', 'shop', '-o', 'name'], 0, /^(?![\s\S]*namespaces)[\s\S]*\nsecrets\n/],
      [['ls', kubernetes, 'deploy', '-n', 'none', '-A', '-o', 'name'], 0, /^deployments\/cart\n$/],
      [['get', kubernetes, 'deploy', '-A'], 0, /^NAMESPACE +NAME .*\nshop +cart /],
      [
        ['get', kubernetes, 'deploy', '-n', 'shop', '-o', 'yaml'],
        0,
        /^apiVersion: v1\nkind: List\nitems:\n- apiVersion: apps\/v1\n {2}kind: D/,
      ],
      [['get', kubernetes, 'pv', 'pv1', '-o', 'json'], 0, /"storage": "5Gi"/],
      [['get', kubernetes, 'pv/pv1', '-o', 'json'], 0, /"storage": "5Gi"/],
      [['get', kubernetes, 'secret', 'plain', '-n', 'shop', '-o', 'yaml'], 0, /password: aHVudGVyMg==/],
      [['keys', etcd35, '/registry/a', '--values'], 0, /^\/registry\/a\tone\n$/],
    ],
  })('succeeds with the arguments %j', (words, exit, out) => {
    const ran = run(...words);
    expect(ran).toMatchObject({ exit, said: '' });
    expect(ran.out).toMatch(out);
  });

  testRows<[words: string[], exit: number, said: RegExp]>({
    usual: [
      [
        ['get', kubernetes, 'secret', 'sealed', '-n', 'shop'],
        1,
        /encrypted at rest\n +why +it was encrypted by aescbc v1 with key "key1".*\n.* secret sealed -n shop -o raw\n/,
      ],
      [['get', kubernetes, 'pod', 'none'], 1, /has no pod "none" in namespace default/],
      [['keys', etcd35, '--revision', '29'], 1, /no longer holds revision 29[\s\S]*--revision 30/],
      [['status', 'prod-20270103T002354Z.db.zst.age'], 1, /no such file in the current folder\n.*stores are unknown/],
      [['status', import.meta.filename], 1, /is not a bbolt database\n +why +it looks like text/],
    ],
    others: [
      [['get', kubernetes, '/raw'], 2, /snapshot keys SNAPSHOT \/raw --values/],
      [['get', kubernetes, 'pod'], 2, /"pod" is not an object name/],
      [['get', kubernetes, 'pod/a', 'pod/b'], 2, /takes one object, but got "pod\/a" and "pod\/b"/],
      [['get', kubernetes, 'pod', 'none', '-o', 'yml'], 2, /-o takes yaml, json, raw\n/],
      [['get', kubernetes, 'deploy', 'cart', '-A'], 2, /-A cannot be used with the name of an object/],
      [['ls', kubernetes, '-n', 'none'], 1, /has no objects in namespace none/],
      [['get', kubernetes, 'deploy,cm', '-n', 'shop'], 2, /names several resources, but only one is allowed/],
      [['ls', kubernetes, 'gadgets'], 1, /has no gadgets/],
      [['diff', etcd35, kubernetes, '--kind', 'deploy,gadgets'], 1, /neither side has any objects of kind gadgets/],
      [['diff', etcd35, kubernetes, '-n', 'none', '-o', 'wide'], 1, /neither side has any objects in namespace none/],
      [['diff', etcd35, kubernetes, '--node', 'cp1'], 2, /--node has no use with two snapshots/],
      [['diff', '-', '-'], 2, /only one snapshot can come from standard input/],
      [['keys', etcd35, '--revision', 'x'], 2, /"x" is not a revision/],
      [['status', '/nowhere.db'], 1, /no such file\n +next +give the path of a snapshot/],
      [['ls', etcd35], 1, /has no Kubernetes objects under \/registry\/\n +next +kubectl etcd snapshot keys /],
      [['ls', kubernetes, 'secrets', '-n', 'none'], 1, /has no secrets in namespace none\n +next .* ls \S+ secrets$/m],
      [['keys', etcd35, '/nothing'], 1, /has no keys that start with "\/nothing"/],
      [['status', etcd35, '-o', 'wide'], 2, /"wide" is not an output format/],
    ],
  })('%j fails and says why', (words, exit, said) => {
    const ran = run(...words);
    expect(ran).toMatchObject({ exit, out: '' });
    expect(ran.said).toMatch(said);
  });
});
