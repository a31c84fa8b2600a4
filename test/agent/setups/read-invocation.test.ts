import { expect, test } from '@jest/globals';
import { HostFilesystem } from '../../../agent/host/fs/root.ts';
import { readConfigFromInvocation } from '../../../agent/setups/read-invocation.ts';

test.each<[what: string, mounted: string[], reasons: string[]]>([
  ['its data and its log are on the host', ['/data', '/wal'], []],
  ['its data is only in its container', ['/wal'], ['data-in-container']],
  ['its log is only in its container', ['/data'], ['data-in-container']],
])('reports whether operations can replace the data of an etcd if %s', async (_, mounted, reasons) => {
  const { obstacles = [] } = await readConfigFromInvocation({
    root: new HostFilesystem('/nonexistent'),
    source: 'etcd.yaml',
    invocation: { kind: 'etcd', words: ['--name=cp1', '--data-dir=/data', '--wal-dir=/wal'], environment: {} },
    hostPath: (path) => (mounted.includes(path) ? path : undefined),
  });
  expect(obstacles.map(({ reason }) => reason)).toEqual(reasons);
});
