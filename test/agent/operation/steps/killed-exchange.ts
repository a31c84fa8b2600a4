/**
 * Applies or undoes an exchange, and kills itself just before the Nth call that changes the disk (which equals just
 * after the previous one). Run by exchange-killed.integration.test.ts.
 */
import { syncBuiltinESMExports } from 'node:module';
import type { StepOfKind } from '../../../../core/cluster/operation/steps.ts';

const [way = '', root = '', after = '', step = ''] = process.argv.slice(2);
const files = process.getBuiltinModule('node:fs/promises') as unknown as Record<
  string,
  (...words: unknown[]) => unknown
>;
let left = Number(after);
for (const name of ['rename', 'mkdir', 'rmdir', 'rm', 'unlink', 'link', 'writeFile', 'cp']) {
  const change = files[name];
  files[name] = (...words) => {
    left -= 1;
    if (left < 0) process.kill(process.pid, 'SIGKILL');
    return change?.(...words);
  };
}
syncBuiltinESMExports();

const { HostFilesystem } = await import('../../../../agent/host/fs/root.ts');
const { swapDataDirStep } = await import('../../../../agent/operation/steps/exchange.ts');
const context = { node: 'n1', root: new HostFilesystem(root), stateDirectory: root } as Parameters<
  typeof swapDataDirStep.apply
>[1];
await swapDataDirStep[way === 'undo' ? 'undo' : 'apply'](JSON.parse(step) as StepOfKind<'exchange'>, context);
