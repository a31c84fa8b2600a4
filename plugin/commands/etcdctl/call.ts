/** What a command gets when we stand in for etcdctl, and how it reaches etcd. */
import { omitUndefined } from '../../../core/base/encoding/defined.ts';
import { catchFailure, Failure, wrongUsage } from '../../../core/base/errors/failure.ts';
import { MemberClient, type MemberEndpoint } from '../../../core/cluster/etcd/member-client.ts';
import { keepPolling, pollUntil } from '../../../core/base/time/poll.ts';
import { NoEndpointAnswersFailure, type ConnectionBy, type GivenEndpoint } from '../../connect/agent/connection.ts';
import type { ClusterAccessFlags, CommandContext } from '../../connect/context.ts';
import { chooseMember, statusOf } from '../../connect/endpoints/choose-member.ts';
import { connectToEndpoints } from '../../connect/endpoints/connect-endpoints.ts';
import { endpointSettingsOf } from '../../connect/endpoints/settings.ts';
import type { EtcdctlFormat, EtcdctlStyle } from '../../report/etcdctl-format.ts';
import type { CommandLine } from './command-line.ts';

const defaultTimeoutMs = 5_000;
const redialMs = 500;

export class EtcdctlCall {
  readonly context: CommandContext;
  readonly operands: readonly string[];
  readonly handler: readonly string[];
  /** The user's variables, for the handler. */
  readonly environment: NodeJS.ProcessEnv;
  readonly format: EtcdctlFormat;
  readonly #flags: CommandLine['flags'];

  constructor({ operands, flags, handler = [] }: CommandLine, format: EtcdctlFormat, context: CommandContext) {
    // The flags include the variables by now.
    this.context = { ...context, environment: {} };
    this.operands = operands;
    this.handler = handler;
    this.environment = context.environment;
    this.format = format;
    this.#flags = flags;
  }

  value(flag: string): string | undefined {
    return this.#flags.get(flag);
  }

  has(flag: string): boolean {
    return this.#flags.get(flag) === 'true';
  }

  /** The style for `formatFields`. Other formats don't need it, so they save the request for the member's version. */
  async fieldStyleOf(member: MemberEndpoint): Promise<EtcdctlStyle> {
    return this.format === 'fields' ? { version: await etcdVersionOf(member), isHex: this.has('hex') } : {};
  }

  /** The timeout for one request. */
  get timeoutMs(): number {
    return endpointSettingsOf(this.#accessFlags(), {}).commandTimeoutMs ?? defaultTimeoutMs;
  }

  /**
   * Connects to the given endpoints, or with --cluster to every URL that the members advertise.
   * @param wanted whether to wait for one endpoint, or for all.
   */
  async connect(wanted: 'any' | 'all' = 'any'): Promise<ConnectionBy<'endpoints'>> {
    const flags = this.#accessFlags();
    const given = { ...flags, endpoints: [...endpointSettingsOf(flags, {}).spellings.values()].join() };
    const connection = (['endpoints', 'cacert', 'cert', 'key', 'user', 'password'] as const).flatMap((flag) =>
      given[flag] === undefined ? [] : [[`--${flag}`, given[flag]] as const],
    );
    this.context.terminal.runningCommand = { args: [], connection, usesEndpoints: true };
    if (!this.has('cluster')) return await this.#dial(flags, wanted);
    using client = new MemberClient(await chooseMember(await this.#dial(flags, 'any')));
    const { header, members } = await client.members(this.timeoutMs);
    const endpoints = members.flatMap(({ clientUrls }) => clientUrls);
    const advertised = await this.#dial({ ...flags, endpoints }, wanted);
    if (advertised.etcdClusterId === header.clusterId) return advertised;
    throw new Failure({
      reason: 'endpoints-differ',
      what: `the members of cluster ${header.clusterId} advertise ${endpoints.join()}, but from this machine those URLs reach cluster ${advertised.etcdClusterId}`,
      next: 'leave out --cluster, and give an address of each member in --endpoints',
    });
  }

  /** The endpoints for a command that reports on each of them, even if none answers. */
  async eachEndpoint(): Promise<readonly GivenEndpoint[]> {
    const result = await catchFailure(this.connect('all'));
    if (result instanceof Failure && !(result instanceof NoEndpointAnswersFailure)) throw result;
    return result.endpoints;
  }

  /** Where to send a request that any member can serve. */
  async target(): Promise<{ readonly member: MemberEndpoint; readonly timeoutMs: number }> {
    return { member: await chooseMember(await this.connect()), timeoutMs: this.timeoutMs };
  }

  /**
   * Like etcdctl, waits up to the command's timeout for an endpoint that isn't up yet. Scripts count on that after they
   * have started etcd.
   */
  async #dial(flags: ClusterAccessFlags, wanted: 'any' | 'all'): Promise<ConnectionBy<'endpoints'>> {
    const { context, timeoutMs } = this;
    return await pollUntil({ timeoutMs, intervalMs: redialMs, signal: context.signal }, async (hasTimedOut) => {
      const result = await catchFailure(connectToEndpoints({ ...flags, isStandIn: true }, context));
      const isDown = (failure: Failure | undefined) => failure?.reason === 'endpoint-unreachable';
      if (!(result instanceof Failure)) {
        const waits = wanted === 'all' && result.endpoints.some(({ failure }) => isDown(failure));
        return waits && !hasTimedOut() ? keepPolling : result;
      }
      if (isDown(result) && !hasTimedOut()) return keepPolling;
      throw result;
    });
  }

  #accessFlags(): ClusterAccessFlags {
    const emptyFlag = ['cacert', 'cert', 'key'].find((flag) => this.value(flag) === '');
    if (emptyFlag !== undefined) throw wrongUsage(`empty string is passed to --${emptyFlag} option`);
    const user = this.value('user') || undefined;
    return omitUndefined({
      endpoints: this.value('endpoints')?.split(',').filter(Boolean),
      cacert: this.value('cacert'),
      cert: this.value('cert'),
      key: this.value('key'),
      user,
      password: user && this.value('password'),
      dialTimeout: this.value('dial-timeout'),
      commandTimeout: this.value('command-timeout'),
      insecureTransport: this.value('insecure-transport') !== 'false',
      insecureSkipTlsVerify: this.has('insecure-skip-tls-verify'),
    });
  }
}

/** The member's etcd version, which decides the etcdctl version whose output we imitate. Empty if unknown. */
export async function etcdVersionOf(member: MemberEndpoint | undefined): Promise<string> {
  return (member && (await statusOf(member)))?.version ?? '';
}
