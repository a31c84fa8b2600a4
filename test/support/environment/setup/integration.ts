import { refuseOpenNetwork } from '../../../lab/closed-network.ts';
import { build, run } from './prepare.ts';

export default async function setUpIntegration(): Promise<void> {
  // Only root can enter the closed network, or change the machine's own.
  if (process.getuid?.() === 0) await refuseOpenNetwork();
  build();
  run(process.execPath, 'test/lab/fetch-etcd.ts');
}
