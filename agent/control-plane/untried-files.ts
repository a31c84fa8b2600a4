/** Tells a failed edit from one that never had a chance. Pure. */
import {
  isMisconfigured,
  isUnstable,
  type Component,
  type ComponentRole,
  type LastWorkingConfig,
} from '../../core/protocol/control-plane.ts';

type Observed = Pick<Component, 'role' | 'state' | 'startedAt' | 'error' | 'restartLoop' | 'failingProbes'> & {
  readonly faults: Readonly<Component['faults']>;
};

const needs: Partial<Record<ComponentRole, readonly ComponentRole[]>> = {
  'kube-apiserver': ['etcd'],
  'load-balancer': ['etcd', 'kube-apiserver'],
  'kube-controller-manager': ['etcd', 'kube-apiserver'],
  'kube-scheduler': ['etcd', 'kube-apiserver'],
};

const lacksEtcd = /error creating (?:leases|storage factory)/i;

/** Whether a component kept ending only because something that it needs was down, as after a boot or in an outage. */
export function loopsFromBelow({ role, restartLoop }: Observed, all: readonly Observed[]): boolean {
  if (restartLoop === undefined || restartLoop.endedBy === 'memory') return false;
  const { endedAt = '', livedMs = 0, error = '' } = restartLoop;
  const wasDown = ({ state, startedAt = '' }: Observed) =>
    (state !== 'working' && state !== 'unknown') || Date.parse(startedAt) > Date.parse(endedAt) - livedMs;
  return lacksEtcd.test(error) || all.some((each) => needs[role]?.includes(each.role) === true && wasDown(each));
}

/** Whether an outage below the component explains its failure. It must then be restarted before its files are blamed. */
export function mayHaveFailedFromBelow(
  component: Observed,
  all: readonly Observed[],
  { changes }: LastWorkingConfig,
): boolean {
  const { role, state, startedAt = '', error = '', faults } = component;
  if (faults.length > 0 || isMisconfigured(component) || isUnstable(component)) return false;
  const below = all.filter((each) => needs[role]?.includes(each.role));
  if (state === 'exiting' && below.some((each) => Date.parse(each.startedAt ?? '') > Date.parse(startedAt)))
    return true;
  // etcd may have run without a quorum, or on other machines.
  const mayAffectEtcd = changes.some(
    ({ lines }) => lines.length === 0 || /etcd|storage|egress|hostNetwork|more lines/.test(lines.join()),
  );
  return lacksEtcd.test(error) && !mayAffectEtcd;
}
