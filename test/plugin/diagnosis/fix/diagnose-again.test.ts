import { expect, test } from '@jest/globals';
import { Failure } from '../../../../core/base/errors/failure.ts';
import type { Cluster } from '../../../../plugin/cluster/cluster.ts';
import { assessWholeness } from '../../../../plugin/cluster/whole.ts';
import { diagnoseWhenSettled } from '../../../../plugin/diagnosis/fix/diagnose-again.ts';
import { controlPlaneOf } from '../../repairs/config-repair/control-planes.ts';
import { diagnose } from '../checked.ts';
import { inspected } from '../inspections.ts';

const context = { signal: new AbortController().signal };
const diagnosisOf = (inspection: Cluster) => ({ inspection, findings: diagnose(inspection).diagnosis.findings });

test('after a repair, waits for a scheduler that is starting, although doctor does not report it', async () => {
  const looks = [{ 'kube-scheduler': { state: 'starting' } } as const, {}].map((troubles) => {
    const ofNodes = [troubles, {}, {}].map((own) => ({ controlPlane: controlPlaneOf(own) }));
    return diagnosisOf(inspected([], { ofNodes }));
  });
  const [starting, working] = looks;
  if (starting === undefined || working === undefined) throw new Error('two looks');
  expect(starting.findings).toEqual([]);
  expect(assessWholeness(starting.inspection).gaps).toEqual(['the scheduler on cp1 does not work']);

  const inspectAndDiagnose = () => Promise.resolve(looks.shift() ?? working);
  expect(await diagnoseWhenSettled({ inspectAndDiagnose, context }, inspected())).toBe(working);
});

const withoutCp3 = inspected([undefined, undefined, new Failure({ reason: 'agent-not-answering', what: 'no answer' })]);

test.each([
  ['waits for an agent that answered before it', inspected(), 2],
  ["doesn't wait for an agent that was silent before it", withoutCp3, 1],
])('after a repair, %s', async (_, beforeRemedy, expectedLooks) => {
  let lookCount = 0;
  const inspectAndDiagnose = () => Promise.resolve(diagnosisOf((lookCount += 1) === 1 ? withoutCp3 : inspected()));
  await diagnoseWhenSettled({ inspectAndDiagnose, context }, beforeRemedy);
  expect(lookCount).toBe(expectedLooks);
});
