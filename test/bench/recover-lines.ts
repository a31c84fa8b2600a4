/** Shell commands of the manual kubeadm procedure for a lost quorum. They run as root on the surviving node. */
import { etcdctlOnNode } from '../lab/health.ts';
import { ownMember } from './lab-parts.ts';

const manifest = '/etc/kubernetes/manifests/etcd.yaml';
/** A temporary file for the edited manifest. The kubelet ignores files whose names start with a dot. */
const part = '/etc/kubernetes/manifests/.etcd.yaml.part';
const flag = '--force-new-cluster';
const etcdctl = [...etcdctlOnNode, ownMember, '--command-timeout=2s'].join(' ');
const runsWith = `tr '\\0' ' ' < /proc/$(pgrep -x etcd)/cmdline 2>/dev/null | grep -qF -- ${flag}`;
const healthy = `${etcdctl} endpoint health >/dev/null 2>&1`;

/** Adds --force-new-cluster to the survivor's manifest and waits for the single-member cluster. */
export const forceNewCluster = [
  `sed 's#^\\( *\\)- etcd$#&\\n\\1- ${flag}#' ${manifest} > ${part}`,
  `grep -qF -- ${flag} ${part}`,
  `mv ${part} ${manifest}`,
  `until ${runsWith} && ${healthy}; do sleep 0.2; done`,
].join(' && ');

/**
 * Removes --force-new-cluster. Do this immediately: restarting etcd with the flag drops any members that have joined.
 */
export const flagOut = [
  `grep -vF -- ${flag} ${manifest} > ${part}`,
  `mv ${part} ${manifest}`,
  `until ! ${runsWith} && ${healthy}; do sleep 0.2; done`,
].join(' && ');
