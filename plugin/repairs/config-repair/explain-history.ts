/** Explains why a component does not stay up. Pure. */
import type { RestartLoop } from '../../../core/base/protocol/component-history.ts';
import type { Component } from '../../../core/base/protocol/control-plane.ts';
import { formatCount } from '../../report/format-count.ts';
import { formatAge, formatTime } from '../../report/units.ts';

/** Describes why a component doesn't stay up: first the cause, then how its last run ended. */
export function describeHistory(component: Component): string[] {
  const { restartLoop: loop, failingProbes = [], cgroupMismatch, isLoading } = component;
  const probeLines = [...Map.groupBy(failingProbes, ({ target = '', why }) => `${target}: ${why}`)].map(
    ([failureText, group]) =>
      `its ${group.map(({ kind }) => kind).join(' and ')} ${group.length === 1 ? 'probe fails' : 'probes fail'}: ${failureText}`,
  );
  const { answersAt } = failingProbes.find((probe) => probe.answersAt !== undefined) ?? {};
  const causes = [
    ...probeLines,
    ...(answersAt === undefined ? [] : [`the probe is wrong, because the component answers at ${answersAt}`]),
    ...(rejectsAnonymousProbes(component)
      ? ['the kubelet sends probes without credentials, and anonymous requests are turned off']
      : []),
    ...failingProbes
      .slice(0, 1)
      .map(({ allowsMs }) => `the kubelet kills it about ${formatAge(allowsMs)} after each start`),
  ];
  if (loop === undefined) {
    return [...causes, ...(isLoading === true ? ['it has not opened its ports yet'] : describeLastLines(component))];
  }
  if (causes.length > 0 || cgroupMismatch !== undefined) return [...causes, lastRunText(loop)];
  const isUnexplained = loop.error === undefined && ['itself', 'signal', 'unknown'].includes(loop.endedBy);
  return [describeExitCause(loop), lastRunText(loop), ...(isUnexplained ? describeLastLines(component) : [])];
}

export function describeLastLines({ lastLines = [], faults }: Component): string[] {
  return lastLines.length === 0 || faults.length > 0
    ? []
    : ['its log ends with:', ...lastLines.map((line) => `| ${line}`)];
}

/** A failing probe is usually a symptom. It is wrong only if the component works, but can't pass that request. */
export function isProbeWrong(component: Component): boolean {
  return (
    rejectsAnonymousProbes(component) ||
    component.failingProbes?.some(({ answersAt }) => answersAt !== undefined) === true
  );
}

export function rejectsAnonymousProbes({ role, failingProbes = [] }: Component): boolean {
  return role === 'kube-apiserver' && failingProbes.some(({ status }) => status === 401);
}

function describeExitCause({ endedBy, error, probe, startsSlowly, memoryLimit }: RestartLoop): string {
  switch (endedBy) {
    case 'itself':
      return error === undefined ? 'it exits by itself' : `it exits by itself with: ${error}`;
    case 'memory':
      return `the kernel kills it: out of memory${memoryLimit === undefined ? '' : `, with a limit of ${memoryLimit}`}`;
    case 'probe': {
      const probeLabel = `its ${probe?.kind ?? ''} probe${probe?.target === undefined ? '' : ` (${probe.target})`}`;
      return `it is killed ${startsSlowly === true ? 'before it has finished starting, ' : ''}when ${probeLabel} gives up, which allows ${formatAge(probe?.allowsMs ?? 0)}`;
    }
    case 'sandbox':
      return "something on the node keeps stopping its pod's sandbox";
    case 'signal':
      return 'it reports no failure, so a person or another program is probably stopping it';
    case 'unknown':
      return 'the node has no record of what ended it';
  }
}

function lastRunText({ restarts, livedMs, endedAt, exitCode }: RestartLoop): string {
  const restartCountText = `${formatCount(restarts, 'restart')} so far`;
  if (livedMs === undefined || endedAt === undefined) return restartCountText;
  return `${restartCountText}; its last run ended at ${formatTime(new Date(endedAt))}, after ${formatAge(livedMs)}${exitCode === undefined ? '' : `, with exit code ${exitCode}`}`;
}
