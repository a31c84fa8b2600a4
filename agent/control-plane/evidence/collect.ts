import type { ComponentEvidence } from '../../../core/protocol/evidence.ts';
import { processStateOf } from '../component-state.ts';
import { findComponents } from '../components.ts';
import { lastEditMs } from '../edits.ts';
import { complaintsIn, errorForPod, exitReasonFromLog } from '../last-words.ts';
import type { ControlPlaneContext } from '../observe.ts';
import { testDependencies } from './dependencies.ts';
import { testOwnState } from './own-state.ts';
import { findRepeatedErrors, readRecentLog } from './recent-log.ts';

/** Covers every component, because only the plugin knows which of those that run don't do their work. */
export async function collectEvidence(host: ControlPlaneContext): Promise<ComponentEvidence[]> {
  const components = await Promise.all(
    (await findComponents(host))
      .filter(({ fault }) => fault === undefined)
      .map(async (each) => {
        const [process, log] = await Promise.all([processStateOf(each, host), readRecentLog(each, host)]);
        return { ...each, ...process, log };
      }),
  );
  const supervisors = components.filter(({ role }) => role === 'kubelet' || role === 'runtime').toReversed();
  return await Promise.all(
    components.map(async (component): Promise<ComponentEvidence> => {
      const { name, runsAs, state, startedAt, error = '', source = '/' } = component;
      // What was logged before its current run, or with other settings, may have been put right since.
      const sinceMs =
        startedAt === undefined ? ((await lastEditMs(source, host.root)) ?? 0) : Date.parse(startedAt) - 1_000;
      const log = component.log.filter(({ atMs }) => atMs >= sinceMs);
      const lines = log.map(({ text }) => text);
      const [podError] = supervisors.flatMap((by) => {
        if (runsAs.by !== 'static-pod' || state === 'working') return [];
        const text = errorForPod(
          runsAs,
          by.log.flatMap((line) => (line.atMs >= sinceMs ? line.text : [])),
        );
        return text === undefined ? [] : { by: by.name, text };
      });
      const said = [error, exitReasonFromLog(lines) ?? '', ...complaintsIn(lines).map(({ text }) => text)];
      const ofState = state === 'working' || state === 'stopped' ? [] : await testOwnState(component, said, host);
      return {
        name,
        errors: findRepeatedErrors(log, state === 'exiting' ? (log.at(-1)?.atMs ?? 0) : Date.now()),
        podError,
        tests: [...(await testDependencies(component, said, host)), ...ofState],
      };
    }),
  );
}
