import type { ApiServerRecord } from '../../../core/cluster/access/register.ts';
import { stagedManifestsFolder } from '../../../core/cluster/operation/paths.ts';
import { defaultSocketPath } from '../../../core/base/protocol/paths.ts';
import { openSocketStream } from '../../connect/agent/socket-stream.ts';
import {
  agentBinaryPath,
  identifyAgent,
  despiteRestart,
  type AgentConnectionOverSsh,
  type SshLogin,
} from '../../connect/ssh/agent-over-ssh.ts';
import { readKubeletApiServer } from '../node-api-server.ts';
import {
  startTemporaryAgent,
  type MachineLogin,
  type TemporaryAgent,
  type TemporaryAgentOptions,
} from './temporary-agent.ts';
import { controlPlaneMarkerFiles } from './this-machine.ts';

const openTimeoutMs = 10_000;

/** A control-plane node on which we have a root shell, and its agent: the installed one, or else a temporary one. */
export class Machine implements AsyncDisposable {
  /** As given in --ssh, or as we guessed it. */
  readonly destination: string;
  readonly login: SshLogin;
  /** The API server that its kubelet uses. */
  readonly apiServer: ApiServerRecord | undefined;
  #givenName: string | undefined;
  #temporaryAgent: TemporaryAgent | undefined;
  #agent: AgentConnectionOverSsh;

  private constructor(
    fields: Pick<Machine, 'destination' | 'login' | 'apiServer' | 'agent'>,
    temporaryAgent?: TemporaryAgent,
  ) {
    this.destination = fields.destination;
    this.login = fields.login;
    this.apiServer = fields.apiServer;
    this.#agent = fields.agent;
    this.#temporaryAgent = temporaryAgent;
  }

  /** Connects to the machine's agent, and starts a temporary one if none is installed. */
  static async open(destination: string, login: MachineLogin, options: TemporaryAgentOptions): Promise<Machine> {
    const [isInstalled, apiServer] = await Promise.all([hasAgent(login), readKubeletApiServer(login.root)]);
    const temporaryAgent = isInstalled ? undefined : await startTemporaryAgent(login, options);
    try {
      const agent = await identifyAgent(
        { host: login.host, open: temporaryAgent?.open ?? installedAgentOpener(login) },
        options.signal,
      );
      return new Machine({ destination, login, apiServer, agent }, temporaryAgent);
    } catch (error) {
      await temporaryAgent?.[Symbol.asyncDispose]();
      throw error;
    }
  }

  get agent(): AgentConnectionOverSsh {
    return this.#agent;
  }

  get node(): string {
    return this.#agent.state.node;
  }

  /** Set if the node's name comes from the installation, because the machine itself has forgotten it. */
  get givenName(): string | undefined {
    return this.#givenName;
  }

  get temporary(): TemporaryAgent | undefined {
    return this.#temporaryAgent;
  }

  /** False for a temporary agent, and for one whose installation was interrupted. */
  get isEnrolled(): boolean {
    return this.#agent.state.authority !== undefined;
  }

  /** Reads the agent's state again. An operation may have changed the list of nodes. */
  async refresh(signal: AbortSignal): Promise<void> {
    this.#agent = await despiteRestart(() => identifyAgent({ ...this.#agent, host: this.login.host }, signal), signal);
  }

  /** Restarts the temporary agent under another name. */
  async rename(nodeName: string, options: TemporaryAgentOptions): Promise<void> {
    await this[Symbol.asyncDispose]();
    this.#temporaryAgent = await startTemporaryAgent(this.login, { ...options, nodeName });
    this.#agent = await identifyAgent({ host: this.login.host, open: this.#temporaryAgent.open }, options.signal);
    this.#givenName = nodeName;
  }

  /** Ends the temporary agent, and uses the one that has just been installed. */
  async useInstalledAgent(signal: AbortSignal): Promise<void> {
    this.#agent = await identifyAgent({ host: this.login.host, open: installedAgentOpener(this.login) }, signal);
    await this[Symbol.asyncDispose]();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const temporaryAgent = this.#temporaryAgent;
    this.#temporaryAgent = undefined;
    await temporaryAgent?.[Symbol.asyncDispose]();
  }
}

/** Whether a machine has a kubelet, but no agent and no trace of a control plane. */
export async function isWorker(login: SshLogin): Promise<boolean> {
  const checkScript = '[ -e /etc/kubernetes/kubelet.conf ] || exit 1; for path; do [ ! -e "$path" ] || exit 1; done';
  const [isInstalled, { code }] = await Promise.all([
    hasAgent(login),
    login.root.run(['/bin/sh', '-c', checkScript, 'sh', ...controlPlaneMarkerFiles]),
  ]);
  return !isInstalled && code === 0;
}

/**
 * Whether an agent is installed. The binary alone doesn't prove that, because an interrupted rebuild may have left it
 * behind without ever starting or enrolling an agent.
 */
export async function hasAgent({ root }: SshLogin): Promise<boolean> {
  const checkScript = '[ -x "$1" ] && { [ ! -d "$2" ] || [ -S "$3" ] || [ -e /var/lib/kubectl-etcd/access/ca.crt ]; }';
  return (
    (await root.run(['/bin/sh', '-c', checkScript, 'sh', agentBinaryPath, stagedManifestsFolder, defaultSocketPath]))
      .code === 0
  );
}

function installedAgentOpener({ host, root, isLocal }: SshLogin): AgentConnectionOverSsh['open'] {
  return isLocal === true
    ? () => openSocketStream(defaultSocketPath, host, AbortSignal.timeout(openTimeoutMs))
    : () => root.open([agentBinaryPath, 'bridge']);
}
