import { expect, test } from '@jest/globals';
import { assessWholeness } from '../../../../plugin/cluster/whole.ts';
import { diagnoseWhenSettled } from '../../../../plugin/diagnosis/fix/diagnose-again.ts';
import { controlPlaneOf } from '../../repairs/config-repair/control-planes.ts';
import { diagnose } from '../checked.ts';
import { inspected } from '../inspections.ts';

test('after a repair, waits for a scheduler that is starting, although doctor does not report it', async () => {
  const looks = [{ 'kube-scheduler': { state: 'starting' } } as const, {}].map((troubles) => {
    const ofNodes = [troubles, {}, {}].map((own) => ({ controlPlane: controlPlaneOf(own) }));
    const inspection = inspected([], { ofNodes });
    return { inspection, findings: diagnose(inspection).diagnosis.findings };
  });
  const [starting, working] = looks;
  if (starting === undefined || working === undefined) throw new Error('two looks');
  expect(starting.findings).toEqual([]);
  expect(assessWholeness(starting.inspection).gaps).toEqual(['the scheduler on cp1 does not work']);

  const inspectAndDiagnose = () => Promise.resolve(looks.shift() ?? working);
  const context = { signal: new AbortController().signal };
  expect(await diagnoseWhenSettled({ inspectAndDiagnose, context }, true)).toBe(working);
});
