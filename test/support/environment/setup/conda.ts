import setUpIntegration from './integration.ts';
import { run } from './prepare.ts';

export default async function setUpConda(): Promise<void> {
  await setUpIntegration();
  run(process.execPath, 'test/lab/fetch-kubernetes.ts');
  run(process.execPath, 'test/lab/fetch-helm.ts');
}
