/** Reads a static pod's probes, and sends them as the kubelet does (k8s pkg/probe): no credentials, no certificate check. */
import * as v from 'valibot';
import { systemErrorCode } from '../../../core/base/errors/failure.ts';
import { sendRequest } from '../../../core/base/network/http.ts';
import { probeKinds, type PodProbe } from '../../../core/base/protocol/component-history.ts';
import type { ComponentRole } from '../../../core/base/protocol/control-plane.ts';
import type { Pod } from '../../config-files/static-manifest.ts';
import { connectionFault } from '../../etcd/ask-peer.ts';

const responseTimeoutMs = 1_000;
const addressFields = { host: v.nullish(v.string(), ''), port: v.union([v.number(), v.string()]) };
const optionalCount = v.nullish(v.number(), 0);
const probeSchema = v.object({
  httpGet: v.nullish(
    v.object({
      ...addressFields,
      path: v.nullish(v.string(), ''),
      scheme: v.nullish(v.string()),
      httpHeaders: v.nullish(v.array(v.object({ name: v.string(), value: v.string() })), []),
    }),
  ),
  tcpSocket: v.nullish(v.object(addressFields)),
  initialDelaySeconds: optionalCount,
  periodSeconds: optionalCount,
  failureThreshold: optionalCount,
});
const namedPortsSchema = v.array(v.object({ name: v.nullish(v.string()), containerPort: v.number() }));

export interface ConfiguredProbe extends PodProbe {
  /**
   * The request that the probe sends. It may hold credentials, so it is never reported. Absent for exec and gRPC
   * probes, and for addresses that only the kubelet knows.
   */
  readonly request?: { readonly url: string; readonly headers: Readonly<Record<string, string>> } | undefined;
  readonly delayMs: number;
  readonly periodMs: number;
}

/** Returns the container's probes, in the order of `probeKinds`. */
export function probesOf({ spec }: Pod, containerName: string): ConfiguredProbe[] {
  const container = spec.containers.find(({ name }) => name === containerName);
  const ports = v.is(namedPortsSchema, container?.ports) ? container.ports : [];
  return probeKinds.flatMap((kind) => {
    const { success, output: probe } = v.safeParse(probeSchema, container?.[`${kind}Probe`]);
    if (!success) return [];
    const { httpGet, tcpSocket } = probe;
    const [delayMs, periodMs] = [probe.initialDelaySeconds * 1000, (probe.periodSeconds || 10) * 1000];
    const timing = { kind, delayMs, periodMs, allowsMs: delayMs + periodMs * (probe.failureThreshold || 3) };
    const { host = '', port } = httpGet ?? tcpSocket ?? {};
    if (port === undefined) return timing;
    const httpScheme = httpGet?.scheme === 'HTTPS' ? 'https' : 'http';
    const scheme = httpGet ? httpScheme : 'tcp';
    const portNumber = ports.find(({ name }) => name === port)?.containerPort ?? port;
    const url = `${scheme}://${host.includes(':') ? `[${host}]` : host || 'POD_IP'}:${portNumber}${httpGet?.path.replace(/^\/?/, '/') ?? ''}`;
    const headers = Object.fromEntries((httpGet?.httpHeaders ?? []).map(({ name, value }) => [name, value]));
    const request = host !== '' && URL.canParse(url) ? { url, headers } : undefined;
    return { ...timing, target: url.replace(/\?.*/, ''), request };
  });
}

export interface ProbeResult {
  readonly probe: ConfiguredProbe;
  /**
   * `rejected` means that the program will never accept this request. `closed` and `unhealthy` are normal during
   * startup. A timeout counts as `unknown`, because our timeout is shorter than the kubelet's.
   */
  readonly result: 'passed' | 'rejected' | 'closed' | 'unhealthy' | 'unknown';
  readonly status?: number;
  readonly why?: string;
}

/** Sends all supported probes in parallel. Never rejects. */
export async function sendProbes(
  probes: readonly ConfiguredProbe[],
  timeoutMs = responseTimeoutMs,
): Promise<ProbeResult[]> {
  const pendingResults = new Map<string, ReturnType<typeof sendProbe>>();
  return await Promise.all(
    probes.flatMap((probe) => {
      if (probe.request === undefined) return [];
      const key = JSON.stringify(probe.request);
      const pendingResult = pendingResults.get(key) ?? sendProbe(probe.request, timeoutMs);
      pendingResults.set(key, pendingResult);
      return pendingResult.then((result) => ({ probe, ...result }));
    }),
  );
}

const healthPorts: Partial<Record<ComponentRole, string>> = {
  'kube-apiserver': '6443',
  'kube-controller-manager': '10257',
  'kube-scheduler': '10259',
};

/** Sends the health request that the component's own flags call for. Returns its URL if the component passes it. */
export async function findAnsweringUrl(
  role: ComponentRole,
  flags: ReadonlyMap<string, string>,
): Promise<string | undefined> {
  const [address = '0.0.0.0', port = healthPorts[role]] = [flags.get('bind-address'), flags.get('secure-port')];
  const origin =
    role === 'etcd'
      ? flags.get('listen-metrics-urls')?.split(',')[0]
      : port && `https://${address.includes(':') ? `[${address}]` : address}:${port}`;
  if (origin === undefined) return undefined;
  const url = `${origin.replace(/\/\/(?:0\.0\.0\.0|\[::\]):/, '//127.0.0.1:')}/${role === 'etcd' ? 'health' : 'healthz'}`;
  return (await sendProbe({ url, headers: {} })).result === 'passed' ? url : undefined;
}

const closedResult = { result: 'closed', why: 'the connection is refused' } as const;

async function sendProbe(
  { url, headers }: NonNullable<ConfiguredProbe['request']>,
  timeoutMs = responseTimeoutMs,
): Promise<Omit<ProbeResult, 'probe'>> {
  if (url.startsWith('tcp:')) {
    const fault = await connectionFault(url);
    return fault?.result === 'closed' ? closedResult : { result: fault === undefined ? 'passed' : 'unknown' };
  }
  try {
    const signal = AbortSignal.timeout(timeoutMs);
    const response = await sendRequest(url, { headers, agent: false, rejectUnauthorized: false, signal });
    const { statusCode: status = 0 } = response.destroy();
    if (status < 400) return { result: 'passed' };
    if (status === 429) return { result: 'unknown' };
    // Treat 403 as temporary, because an API server returns it until it has loaded its RBAC roles.
    return { result: status >= 500 || status === 403 ? 'unhealthy' : 'rejected', status, why: `HTTP ${status}` };
  } catch (error) {
    const code = systemErrorCode(error) ?? '';
    if (code === 'ECONNREFUSED') return closedResult;
    if (code === 'ECONNRESET') return { result: 'closed', why: 'the port closes the connection without an answer' };
    if (code.startsWith('HPE_')) return { result: 'rejected', why: 'the port does not speak plain HTTP' };
    if (/^(?:EPROTO|ERR_SSL_)/.test(code)) {
      return { result: 'rejected', why: 'the port does not speak HTTPS, or wants a client certificate' };
    }
    return { result: 'unknown' };
  }
}
