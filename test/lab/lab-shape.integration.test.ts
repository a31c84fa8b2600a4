import { expect, test } from '@jest/globals';
import { describeShape, labShapeOf } from './lab-shape.ts';

test.each([
  { line: '', means: '3 nodes, etcd 3.5' },
  { line: '1', means: '1 node, etcd 3.5' },
  { line: '--etcd 3.4 5', means: '5 nodes, etcd 3.4' },
  { line: '5 --etcd=testing', means: '5 nodes, etcd testing' },
  { line: '--kubernetes 1.20', means: '3 nodes, Kubernetes 1.20, etcd 3.5' },
  { line: '--probes health', means: '3 nodes, etcd 3.5' },
  { line: '1 --probes livez --etcd 3.5', means: '1 node, etcd 3.5, probes livez' },
  { line: '--containerd-2', means: '3 nodes, etcd 3.5, containerd 2' },
  { line: '1 --only-etcd', means: '1 node, etcd 3.5, no etcd tools' },
  { line: '--external-etcd systemd', means: '1 node, etcd 3.5, external etcd (systemd)' },
  { line: '1 --worker --virtual-ip', means: '1 node, a worker, a virtual IP, etcd 3.5' },
  { line: '--ipv6', means: '3 nodes, only IPv6, etcd 3.5' },
])('up $line: $means', ({ line, means }) => {
  expect(describeShape(labShapeOf(words(line)))).toBe(means);
});

test.each([
  { line: '0', says: 'up does not know 0: it takes a number of nodes from 1 to 9' },
  { line: '10', says: 'up does not know 10: it takes a number of nodes from 1 to 9' },
  { line: 'three', says: 'up does not know three: it takes a number of nodes from 1 to 9' },
  { line: '3 5', says: 'up takes one number of nodes, not 3 and 5 too' },
  { line: '--etcd 3.6', says: '--etcd takes 3.4 or 3.5 or testing' },
  { line: '--kubernetes 1.21', says: '--kubernetes takes 1.20 or 1.33 or 1.34' },
  { line: '--kubernetes 1.20 --binaries /bin', says: 'use either --kubernetes or --binaries' },
  { line: '--probes readyz', says: '--probes takes health or livez' },
  { line: '--etcd 3.4 --probes livez', says: 'the etcd 3.4 of Debian 12 has no /livez: it came with 3.4.29' },
  { line: '--external-etcd docker', says: '--external-etcd takes systemd or static-pod' },
  { line: '3 --external-etcd systemd', says: /takes one control-plane node/ },
  { line: '--kubespray --external-etcd static-pod', says: '--kubespray runs etcd under systemd' },
  { line: '--virtual-ip', says: '--virtual-ip needs --worker' },
  { line: '--ipv6 --worker', says: '--ipv6 needs stacked etcd and no worker' },
  { line: '--worker --external-etcd systemd', says: /--worker needs stacked etcd/ },
  { line: '--etcd', says: /--etcd <value>' argument missing/ },
  { line: '--etdc 3.5', says: /Unknown option '--etdc'/ },
])('up $line is refused with exit code 2', ({ line, says }) => {
  let thrown: unknown;
  try {
    labShapeOf(words(line));
  } catch (error) {
    thrown = error;
  }
  expect(thrown).toMatchObject({
    reason: 'wrong-usage',
    exit: 2,
    what: says instanceof RegExp ? expect.stringMatching(says) : says,
  });
});

function words(line: string): readonly string[] {
  return line.split(' ').filter((word) => word !== '');
}
