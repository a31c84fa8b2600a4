/** Tells a failed edit from one that never had a chance. Pure. */
import { isMisconfigured, type ComponentRole, type LastWorkingConfig } from '../../core/protocol/control-plane.ts';
import type { ComponentObservation } from './observe.ts';

type Observed = Pick<ComponentObservation, 'role' | 'state' | 'startedAt' | 'error' | 'faults'>;

const needs: Partial<Record<ComponentRole, readonly ComponentRole[]>> = {
  'kube-apiserver': ['etcd'],
  'kube-controller-manager': ['etcd', 'kube-apiserver'],
  'kube-scheduler': ['etcd', 'kube-apiserver'],
};

/** Whether an outage below the component explains its failure. It must then be restarted before its files are blamed. */
export function mayHaveFailedFromBelow(
  component: Observed,
  all: readonly Observed[],
  { changes }: LastWorkingConfig,
): boolean {
  const { role, state, startedAt = '', error = '', faults } = component;
  if (faults.length > 0 || isMisconfigured(component)) return false;
  const below = all.filter((each) => needs[role]?.includes(each.role));
  if (state === 'exiting' && below.some((each) => Date.parse(each.startedAt ?? '') > Date.parse(startedAt)))
    return true;
  // etcd may have run without a quorum, or on other machines.
  const mayAffectEtcd = changes.some(
    ({ lines }) => lines.length === 0 || /etcd|storage|egress|hostNetwork|more lines/.test(lines.join()),
  );
  return /error creating (?:leases|storage factory)/i.test(error) && !mayAffectEtcd;
}
