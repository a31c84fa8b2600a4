/** Tells whether a component failed because of an edit, or because a dependency was down. Pure. */
import {
  isMisconfigured,
  isUnstable,
  type Component,
  type ComponentRole,
  type LastWorkingConfig,
} from '../../core/base/protocol/control-plane.ts';

type ObservedComponent = Pick<Component, 'role' | 'state' | 'startedAt' | 'error' | 'restartLoop' | 'failingProbes'> & {
  readonly faults: Readonly<Component['faults']>;
};

const dependenciesByRole: Partial<Record<ComponentRole, readonly ComponentRole[]>> = {
  'kube-apiserver': ['etcd'],
  'load-balancer': ['etcd', 'kube-apiserver'],
  'kube-controller-manager': ['etcd', 'kube-apiserver'],
  'kube-scheduler': ['etcd', 'kube-apiserver'],
};

const etcdUnavailablePattern = /error creating (?:leases|storage factory)/i;

/** How long after an API server's restart the controllers may need to start again. */
const resumeWithinMs = 60_000;

/** Whether a component kept exiting only because a dependency was down, as happens after a boot or during an outage. */
export function isLoopCausedByDependency(
  { role, state, restartLoop }: ObservedComponent,
  components: readonly ObservedComponent[],
): boolean {
  if (restartLoop === undefined || restartLoop.endedBy === 'memory') return false;
  const { endedAt = '', livedMs = 0, error = '' } = restartLoop;
  // These hooks wait for etcd's quorum. An API server that is ready has got past all of them.
  if (role === 'kube-apiserver' && state === 'working' && error.includes('PostStartHook')) return true;
  // If a controller's last run began soon after a dependency restarted, that restart explains the exit before it. This
  // leaves a single lost lease, as when an etcd machine dies, which isn't a loop.
  const sinceMs = Date.parse(endedAt) - livedMs - (/leader ?elect/i.test(error) ? resumeWithinMs : 0);
  const wasDown = (other: ObservedComponent) =>
    (other.state !== 'working' && other.state !== 'unknown') || Date.parse(other.startedAt ?? '') > sinceMs;
  return (
    etcdUnavailablePattern.test(error) ||
    components.some((other) => dependenciesByRole[role]?.includes(other.role) === true && wasDown(other))
  );
}

/**
 * Whether a dependency's outage may explain the component's failure. If so, a restart should be tried before suspecting
 * its configuration files.
 */
export function mayBeCausedByDependency(
  component: ObservedComponent,
  components: readonly ObservedComponent[],
  { changes }: LastWorkingConfig,
): boolean {
  const { role, state, startedAt = '', error = '', faults } = component;
  if (faults.length > 0 || isMisconfigured(component) || isUnstable(component)) return false;
  const dependencies = components.filter((other) => dependenciesByRole[role]?.includes(other.role));
  if (state === 'exiting' && dependencies.some((other) => Date.parse(other.startedAt ?? '') > Date.parse(startedAt))) {
    return true;
  }
  // etcd may have been unavailable without looking down here: it may have lacked a quorum, or run on other machines. So
  // go by the error message, unless an edit could have broken the connection to etcd.
  const mayAffectEtcd = changes.some(
    ({ lines }) => lines.length === 0 || /etcd|storage|egress|hostNetwork|more lines/.test(lines.join()),
  );
  return etcdUnavailablePattern.test(error) && !mayAffectEtcd;
}
