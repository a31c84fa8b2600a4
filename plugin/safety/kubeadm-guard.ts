import { advise, nothingTouched } from '../../core/failure.ts';
import { type Objection, refuse, type GuardContext } from './guard.ts';

/**
 * Applies to every plan, on any node. kubeadm overwrites manifests, rolls back if a component goes away, and stops its
 * own member without asking whether we have stopped another.
 */
export function kubeadmFinished({ nodeStates }: GuardContext): Objection[] {
  return nodeStates.flatMap(({ node, kubeadm }) =>
    kubeadm === undefined
      ? []
      : refuse({
          reason: 'kubeadm-running',
          node,
          what: `kubeadm ${kubeadm.command} is running`,
          why: 'it may stop etcd or replace its files at any moment',
          next: advise`${nothingTouched}; try again when it has finished\nif it is stuck, end it on ${node}: kill ${kubeadm.pid}`,
        }),
  );
}
