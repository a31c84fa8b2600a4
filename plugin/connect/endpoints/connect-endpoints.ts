/** Connects to etcd itself, with nothing but its endpoints and a client's credentials. See DESIGN.md. */
import { X509Certificate } from 'node:crypto';
import { readFile } from 'node:fs/promises';
import { setTimeout as sleep } from 'node:timers/promises';
import { setDefaultCACertificates } from 'node:tls';
import * as v from 'valibot';
import { once } from '../../../core/base/async/once.ts';
import { omitUndefined } from '../../../core/base/encoding/defined.ts';
import { MemberAdmission } from '../../../core/cluster/etcd/admission.ts';
import {
  HiddenMembersFailure,
  MemberClient,
  type GivenMember,
  type MemberEndpoint,
} from '../../../core/cluster/etcd/member-client.ts';
import type { ListedMember } from '../../../core/cluster/etcd/messages.ts';
import {
  Failure,
  formatFailureSummary,
  messageOf,
  wrongUsage,
  wrongUsageFailure,
} from '../../../core/base/errors/failure.ts';
import { tlsOptionsOf, type TlsCredentials } from '../../../core/cluster/grpc/session.ts';
import { nodeName } from '../../../core/base/protocol/names.ts';
import { askSecret, readPasswordLikeEtcdctl } from '../../report/ask-secret.ts';
import { NoEndpointAnswersFailure, type ConnectionBy, type GivenEndpoint } from '../agent/connection.ts';
import type { ClusterAccessFlags, CommandContext } from '../context.ts';
import { trustedCaBundle } from '../kubeconfig/known-authorities.ts';
import { perCommand } from '../per-command.ts';
import { explainEndpointFailure, peerPort } from './explain-failure.ts';
import { MemberDialer, type DialOptions } from './member-dialer.ts';
import { needsNodeFailure } from './selection.ts';
import { endpointSettingsOf, type EndpointSettings } from './settings.ts';

interface Answer extends Pick<GivenMember, 'memberId' | 'isBalancedPerCall'> {
  readonly options: DialOptions;
  readonly dialer: MemberDialer;
  readonly clusterId: string;
  /** Empty for a learner or a proxy. */
  readonly members: readonly ListedMember[];
  readonly hiddenMembers: HiddenMembersFailure | undefined;
}

const probeDelayMs = 500;

/** What a command keeps if it connects again, as `status --watch` does. */
const stateOf = perCommand((): { password?: string; dialers?: DisposableStack } => ({}));

/**
 * Asks who answers at each endpoint. Each member that does becomes a node, and the others cause a warning.
 * @param flags `allMembers` is etcdctl's --cluster, with which the user allows the members' advertised URLs too.
 * With `isStandIn`, we act like etcdctl: we don't warn, read no keys, and take a password from standard input.
 * @throws {Failure} why the first endpoint failed, if all did; `endpoints-differ`; `wrong-usage`.
 */
export async function connectToEndpoints(
  flags: ClusterAccessFlags & { readonly allMembers?: boolean; readonly isStandIn?: boolean },
  context: CommandContext,
): Promise<ConnectionBy<'endpoints'>> {
  const { signal, terminal } = context;
  const settings = endpointSettingsOf(flags, context.environment);
  const { isStandIn = false } = flags;
  const credentials = await readCredentials(settings);
  const user = await withPassword(settings.user, isStandIn, context);
  const state = stateOf(context);
  state.dialers?.dispose();
  const dialers = (state.dialers = new DisposableStack());
  const { dialTimeoutMs, commandTimeoutMs } = settings;
  const ask = async (url: string) => {
    const options = { url, credentials, user, dialTimeoutMs, commandTimeoutMs, signal };
    return [url, await askOrExplain(options, dialers.use(new MemberDialer(options)))] as const;
  };
  const givenResults = await Promise.all(settings.urls.map(ask));
  const listedUrls = flags.allMembers === true ? urlsOfOtherMembers(new Map(givenResults)) : [];
  const results = new Map([...givenResults, ...(await Promise.all(listedUrls.map(ask)))]);
  signal.throwIfAborted();
  const answers = [...results.values()].flatMap((result) => (result instanceof Failure ? [] : result));
  const failures = new Map([...results].flatMap(([url, result]) => (result instanceof Failure ? [[url, result]] : [])));
  const named = (url: string) => ({ url, spelling: settings.spellings.get(url) ?? url });
  const [firstAnswer] = answers;
  if (firstAnswer === undefined) {
    throw noEndpointAnswersFailure([...failures].map(([url, failure]) => ({ ...named(url), failure })));
  }
  assertOneCluster(answers);
  const hiddenMembers = answers.every((answer) => answer.hiddenMembers) ? firstAnswer.hiddenMembers : undefined;
  if (hiddenMembers !== undefined && flags.allMembers === true) throw hiddenMembers;
  for (const failure of isStandIn ? [] : failures.values()) {
    terminal.noteOnce(formatFailureSummary(failure));
  }

  const members = toMembers(answers, failures);
  // Load the routes only for a session. They are half of the agent, and most of etcdctl's commands need none.
  const loadRoutes = once(async () => {
    const { memberRoutes } = await import('./member-routes.ts');
    return new Map([...members.values()].map(({ node, member }) => [node, memberRoutes(member, node)]));
  });
  const { options, dialer, clusterId } = firstAnswer;
  const identity = isStandIn
    ? undefined
    : await (
        await import('./cluster-identity.ts')
      )
        .readKubernetesIdentity({ url: options.url, credentials, dialer })
        .catch(async (error: unknown) => Promise.reject(await explainEndpointFailure(error, options)));
  return {
    route: 'endpoints',
    cluster: identity ?? { name: `etcd-${clusterId.padStart(16, '0').slice(0, 8)}`, uid: undefined },
    etcdClusterId: clusterId,
    hiddenMembers,
    nodes: [...members.values()].map(({ node: name }) => ({
      name,
      addresses: [],
      agent: { pod: '', ready: true, isInPlugin: true },
    })),
    endpoints: [...results].map(([url, result]): GivenEndpoint =>
      result instanceof Failure
        ? { ...named(url), failure: result }
        : { ...named(url), ...members.get(result.memberId) },
    ),
    open: () => Promise.reject(needsNodeFailure('this command')),
    openInPlugin: async ({ name }) => {
      const [{ InPluginSession }, routesByNode] = await Promise.all([import('./in-plugin-session.ts'), loadRoutes()]);
      return new InPluginSession(routesByNode.get(name) ?? [], name);
    },
  };
}

/** The advertised URLs of the members that no endpoint leads to. */
function urlsOfOtherMembers(results: ReadonlyMap<string, Answer | Failure>): string[] {
  const answers = [...results.values()].flatMap((result) => (result instanceof Failure ? [] : result));
  const urls = answers
    .flatMap(({ members }) => members)
    .filter(({ id }) => !answers.some((answer) => answer.memberId === id && !isIndirect(answer)))
    .flatMap(({ clientUrls }) => clientUrls.filter((url) => url.startsWith('http')).slice(0, 1));
  return [...new Set(urls)].filter((url) => !hasUrl([...results.keys()], url));
}

/** Looks for a cause while we still wait, because Node's HTTP/2 may not notice that etcd has rejected our certificate. */
async function askOrExplain(options: DialOptions, dialer: MemberDialer): Promise<Answer | Failure> {
  const pendingAnswer = askWhoAnswers(options, dialer);
  const earlyAnswer = await Promise.race([pendingAnswer, sleep(probeDelayMs, undefined, { ref: false })]);
  if (earlyAnswer !== undefined) return earlyAnswer;
  const pendingCause = explainEndpointFailure(undefined, options).then((failure) =>
    failure.reason === 'endpoint-certificate-refused' ? failure : pendingAnswer,
  );
  return await Promise.race([pendingAnswer, pendingCause]);
}

async function askWhoAnswers(options: DialOptions, dialer: MemberDialer): Promise<Answer | Failure> {
  const { url, credentials, dialTimeoutMs } = options;
  try {
    const { clusterId, memberId, isBalancedPerCall } = await dialer.identify();
    using client = new MemberClient({ url, credentials, dialer });
    const { members, hiddenMembers } = await client.members(dialTimeoutMs).then(
      (list) => ({ ...list, hiddenMembers: undefined }),
      (error: unknown) => ({ members: [], hiddenMembers: error instanceof HiddenMembersFailure ? error : undefined }),
    );
    // Older etcds answer some calls on the peer port too. A port-forward may use any local port, so only a member's
    // exact peer URL counts.
    const { peerUrls = [], clientUrls = [] } = members.find(({ id }) => id === memberId) ?? {};
    if (hasUrl(peerUrls, url) && !hasUrl(clientUrls, url)) return new Failure(peerPort(url));
    return { options, dialer, clusterId, memberId, isBalancedPerCall, members, hiddenMembers };
  } catch (error) {
    return await explainEndpointFailure(error, options);
  }
}

function isIndirect({ isBalancedPerCall, hiddenMembers }: Answer): boolean {
  return isBalancedPerCall || hiddenMembers !== undefined;
}

function hasUrl(urls: readonly string[], url: string): boolean {
  const addressOf = (text: string) => URL.parse(text)?.host.replace(/^localhost\b/, '127.0.0.1');
  return urls.some((candidate) => addressOf(candidate) === addressOf(url));
}

/** The members that answered, by ID. If several endpoints lead to one member, a direct one is preferred. */
function toMembers(answers: readonly Answer[], failures: ReadonlyMap<string, Failure>) {
  const listedMembers = answers.flatMap((answer) => answer.members);
  const members = new Map<string, { readonly node: string; readonly member: MemberEndpoint }>();
  const findPeer: GivenMember['findPeer'] = ({ id, clientUrls }) => {
    const failure = [...failures].find(([url]) => hasUrl(clientUrls, url))?.[1];
    return members.get(id)?.member ?? (failure && new Error(failure.why || failure.what));
  };
  for (const answer of answers.toSorted((a, b) => Number(isIndirect(a)) - Number(isIndirect(b)))) {
    const { options, dialer, memberId, isBalancedPerCall } = answer;
    if (members.has(memberId)) continue;
    const given = { memberId, isBalancedPerCall, findPeer };
    const member = {
      url: options.url,
      credentials: options.credentials,
      dialer,
      given,
      admission: new MemberAdmission(),
    };
    members.set(memberId, { node: nodeNameOf(memberId, listedMembers), member });
  }
  return members;
}

/** The member's name stands in for its node's. etcd allows any name, even one that another member has. */
function nodeNameOf(memberId: string, members: readonly ListedMember[]): string {
  const name = members.find(({ id }) => id === memberId)?.name;
  const isUnique = members.every((member) => member.name !== name || member.id === memberId);
  return isUnique && v.is(nodeName, name) ? name : memberId;
}

function assertOneCluster(answers: readonly Answer[]): void {
  if (new Set(answers.map(({ clusterId }) => clusterId)).size === 1) return;
  throw wrongUsageFailure({
    reason: 'endpoints-differ',
    what: 'the endpoints belong to different clusters',
    why: answers.map(({ options, clusterId }) => `${options.url} is in cluster ${clusterId}`).join('\n'),
    next: 'give only the endpoints of one cluster',
  });
}

/** Leads with a mistake in the flags, which explains more than an endpoint that is down. */
function noEndpointAnswersFailure(endpoints: readonly GivenEndpoint[]): Failure {
  const failures = endpoints.flatMap(({ failure }) => failure ?? []);
  const [first, ...others] = failures.toSorted(
    (a, b) => Number(a.reason === 'endpoint-unreachable') - Number(b.reason === 'endpoint-unreachable'),
  );
  if (first === undefined) return wrongUsage('--endpoints is empty');
  const why = [first.why, ...others.map(formatFailureSummary)].filter(Boolean).join('\n');
  return new NoEndpointAnswersFailure(
    { reason: first.reason, what: first.what, why, next: first.advice, cause: first.cause },
    endpoints,
  );
}

/** @throws {Failure} `endpoint-file-unusable`, exit code 2. */
async function readCredentials({ urls, files, skipsVerification }: EndpointSettings): Promise<TlsCredentials> {
  // Like etcdctl, fall back on the system's CAs, which SSL_CERT_FILE can replace.
  if (files.cacert === undefined && urls.some((url) => url.startsWith('https:'))) {
    setDefaultCACertificates([trustedCaBundle()]);
  }
  const unusable = (what: string, cause: unknown) =>
    wrongUsageFailure({
      reason: 'endpoint-file-unusable',
      what,
      why: messageOf(cause),
      next: 'give PEM files that this user may read; the key must match the certificate, and have no passphrase',
      cause,
    });
  const read = async (flag: keyof typeof files) => {
    const file = files[flag];
    // Don't repeat the value, because it may be the key itself.
    if (file?.includes('-----BEGIN') === true) throw wrongUsage(`--${flag} takes the path of a file, not its content`);
    try {
      const pem = file === undefined ? undefined : await readFile(file);
      // Node would ignore a CA file without a certificate.
      if (pem !== undefined && flag !== 'key') new X509Certificate(pem).toString();
      return pem;
    } catch (error) {
      throw unusable(`cannot read --${flag} ${file ?? ''}`, error);
    }
  };
  const credentials = {
    ...omitUndefined({ ca: await read('cacert'), certificate: await read('cert'), key: await read('key') }),
    skipsVerification,
  };
  try {
    tlsOptionsOf(credentials);
  } catch (error) {
    throw unusable(`cannot use --key ${files.key ?? ''} with --cert ${files.cert ?? ''}`, error);
  }
  return credentials;
}

async function withPassword(
  user: EndpointSettings['user'],
  isStandIn: boolean,
  context: CommandContext,
): Promise<DialOptions['user']> {
  if (user === undefined) return undefined;
  const state = stateOf(context);
  const ask = () => (isStandIn ? readPasswordLikeEtcdctl(context) : askSecret(`Password of ${user.name}: `, context));
  const password = user.password ?? state.password ?? (await ask());
  if (password === undefined) {
    throw wrongUsage(`there is no password for the etcd user ${user.name}`, 'set ETCDCTL_PASSWORD, or add --password');
  }
  state.password = password;
  // etcdctl then doesn't log in, and a client certificate may name the user.
  return isStandIn && password === '' ? undefined : { name: user.name, password };
}
