/** Guards for a member that keeps its data. */
import { advise, nothingTouched } from '../../core/failure.ts';
import { whyTooDamagedToDefrag } from '../../core/operation/defrag.ts';
import { type Guard, refuse } from './guard.ts';
import { forceNewClusterRefusals } from './refusals.ts';
import { findStartHazards, isRestartedByKubelet } from './start-guard.ts';

export const dataFitsCluster: Guard = (state, context) => {
  const { node } = state;
  const { nodeStates, unreached, view, nodesThat } = context;
  const starting = nodeStates.filter((each) => nodesThat('start-on-own-data').includes(each.node));
  const hazard = findStartHazards(starting, view).get(node);
  if (hazard === undefined) return [];
  const { kind, why } = hazard;
  // Every other repair needs valid certificates, so a renewal in an outage may start what the kubelet starts anyway,
  // and the one of several clusters that the user has named.
  const isOutage = view.quorum?.voters.some(({ standing }) => standing === 'voting') !== true;
  const isUnavoidable = (kind === 'no-data' || kind === 'unmounted') && isRestartedByKubelet(state);
  const isChosen = kind === 'unfit-data' && view.cluster === undefined && unreached.size === 0;
  if (nodesThat('correct-certificates').includes(node) && isOutage && (isUnavoidable || isChosen))
    return { level: 'warn', warning: `etcd on ${node} starts although ${why}` };
  const next =
    kind === 'unmounted' ? 'mount the disk, and try again' : advise`${nothingTouched}; $ kubectl etcd doctor`;
  return refuse({ reason: 'member-not-startable', node, what: why, next });
};

export const notForced: Guard = (state, { nodesThat }) =>
  nodesThat('correct-force-flag').includes(state.node) ? [] : forceNewClusterRefusals(state).map(refuse);

/** etcd reads every page when it starts, so a member that still serves may not come back. */
export const survivesRestart: Guard = ({ node, damage, status, obstacles }, { nodesThat }) => {
  if (damage === undefined) return [];
  const what = 'its database is damaged, so etcd may not start again';
  const stopsServing = nodesThat('stop').includes(node) && (status?.leader ?? '0') !== '0';
  // Replacing the data is refused until these are corrected, so the two repairs would wait for each other.
  const comesFirst = (obstacles !== undefined && obstacles.length > 0) || nodesThat('correct-addresses').includes(node);
  return stopsServing && !comesFirst
    ? refuse({
        reason: 'member-damaged',
        node,
        what,
        next: advise`${nothingTouched}; repair that first: $ kubectl etcd doctor`,
      })
    : { level: 'warn', warning: `${node}: ${what}` };
};

export const survivesRewrite: Guard = ({ node, damage }) => {
  const what = whyTooDamagedToDefrag([{ node, damage }]);
  return what === undefined ? [] : refuse({ reason: 'member-damaged', what, next: advise`$ kubectl etcd doctor` });
};
