import { build, run } from './prepare.ts';

export default function setUpStory(): void {
  build();
  run(process.execPath, 'test/lab/fetch-etcd.ts', '3.5');
}
