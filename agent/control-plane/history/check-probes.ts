/** Tells a probe that will kill a component from one that fails only because the component is starting or waiting. */
import { omitUndefined } from '../../../core/defined.ts';
import type { Component } from '../../../core/protocol/control-plane.ts';
import { MemberClient } from '../../etcd/member-client.ts';
import type { ApiServerHost } from '../api-server-faults.ts';
import { ageMs, type ProcessState } from '../component-state.ts';
import type { ConfiguredComponent } from '../components.ts';
import { longestLoopMs } from './outlived.ts';
import { codesAfterSignal } from './pod-loop.ts';
import { probesOf, sendProbes, type ConfiguredProbe, type ProbeResult } from './probes.ts';

export interface ProbeCheck {
  readonly probes: readonly ConfiguredProbe[];
  readonly results: readonly ProbeResult[];
  readonly verdict: Pick<Component, 'failingProbes' | 'isLoading'> & { readonly isUnproven?: boolean };
}

/** The controller-manager and the scheduler open their ports within this time, even on a busy node. */
const opensWithinMs = 45_000;
const answerWithinMs = 1_000;

const canKill = ({ probe, result }: ProbeResult) => probe.kind !== 'readiness' && result !== 'passed';

export async function checkProbes(
  { manifest, role, state, startedAt, hasPendingEdit, flags, exitCode = 1 }: ConfiguredComponent & ProcessState,
  host: ApiServerHost,
): Promise<ProbeCheck> {
  const probes = manifest === undefined ? [] : probesOf(manifest.pod, manifest.container.name);
  if (role === 'kube-apiserver' && flags.get('anonymous-auth') === 'false' && codesAfterSignal.includes(exitCode)) {
    // Nothing can be sent between two runs, but the answer is certain.
    const rejected = probes
      .filter(({ request }) => request?.url.startsWith('http') && Object.keys(request.headers).length === 0)
      .map((probe) => ({ probe, result: 'rejected', status: 401, why: 'HTTP 401' }) as const);
    return { probes, results: rejected, verdict: reportIfFatal(rejected) };
  }
  // After an edit, these aren't the probes of the running container.
  if (state === 'exiting' || hasPendingEdit === true) return { probes, results: [], verdict: {} };
  const first = await sendProbes(probes.filter(({ kind }) => kind !== 'readiness'));
  if (first.every(({ result }) => result === 'passed' || result === 'unknown'))
    return { probes, results: first, verdict: { isUnproven: first.some(canKill) } };
  const isSettled = ageMs(startedAt) > opensWithinMs;
  const serves =
    role === 'etcd' ? await etcdAnswers(host) : state === 'working' && (role === 'kube-apiserver' || isSettled);
  // It may have opened its port just now.
  const results = await sendProbes(probes);
  const isLasting = ({ result }: ProbeResult) =>
    result === 'rejected' ||
    (serves && result === 'closed') ||
    // etcd's answer describes the whole cluster, and a load balancer's describes the API servers.
    (serves && result === 'unhealthy' && isSettled && role !== 'etcd');
  const failing =
    role === 'load-balancer' ? results.filter(({ result }) => result === 'rejected') : results.filter(isLasting);
  const isAwaited = ({ probe, result }: ProbeResult) =>
    probe.kind === 'startup' && result === 'closed' && ageMs(startedAt) < Math.min(probe.allowsMs, longestLoopMs);
  const verdict = {
    isUnproven: results.some(canKill),
    ...reportIfFatal(failing),
    ...(role === 'etcd' && !serves && results.some(isAwaited) ? { isLoading: true } : {}),
  };
  return { probes, results, verdict };
}

/** A readiness probe alone kills nothing. */
function reportIfFatal(failing: readonly ProbeResult[]): Pick<Component, 'failingProbes'> {
  const failingProbes = failing.map(({ probe: { kind, target, allowsMs }, why = '', status }) => ({
    kind,
    allowsMs,
    why,
    ...omitUndefined({ target, status }),
  }));
  return failing.some(canKill) ? { failingProbes } : {};
}

async function etcdAnswers({ etcd }: ApiServerHost): Promise<boolean> {
  try {
    using client = new MemberClient(await etcd.endpoint());
    await client.status(answerWithinMs);
    return true;
  } catch {
    return false;
  }
}
