import type { ExitCode } from '../../core/base/errors/failure.ts';
import type { Dialog, Terminal } from '../report/terminal.ts';
import type { ClusterConnection } from './agent/connection.ts';

/** kubectl's connection flags. */
export interface ConnectionFlags {
  readonly kubeconfig?: string;
  readonly context?: string;
  readonly cluster?: string;
  readonly user?: string;
  readonly server?: string;
  readonly token?: string;
  readonly certificateAuthority?: string;
  readonly clientCertificate?: string;
  readonly clientKey?: string;
  readonly insecureSkipTlsVerify?: boolean;
  readonly tlsServerName?: string;
  readonly as?: string;
  readonly asUid?: string;
  readonly asGroup?: readonly string[];
}

/** Passed to every command; built in main.ts. */
export interface CommandContext {
  readonly terminal: Terminal;
  readonly environment: NodeJS.ProcessEnv;
  /** Aborted by the first Ctrl-C, with a Failure of exit code 130. */
  readonly signal: AbortSignal;
  /** Resources that must outlast a single connection, such as temporary agents. Released before the program exits. */
  readonly resources?: AsyncDisposableStack;
  /**
   * What to do if an operation stops half-way and can be rolled back. `unattended` rolls back if that ends an outage of
   * the operation's own making. `stay` forbids even a rollback that the repair asks for. Default: leave it open.
   */
  readonly onFailure?: 'roll-back' | 'unattended' | 'stay' | 'ask' | 'ask-if-interrupted' | undefined;
  /** Runs another of our commands, which the user has accepted as a step of this one. @throws its Failure. */
  readonly runCommand?: (args: readonly string[], terminal: Terminal) => Promise<void>;
  /** Runs a command's action and records its exit code. */
  readonly run: (action: () => Promise<ExitCode>) => Promise<void>;
}

/** The part of the context that is needed to read a store or a snapshot. Both commands and planners use it. */
export interface ReadContext extends Pick<CommandContext, 'environment' | 'signal'> {
  readonly terminal: Dialog;
}

/** etcdctl's connection flags, apart from those that kubectl has too. */
interface EndpointFlags {
  readonly endpoints?: readonly string[];
  readonly cacert?: string;
  readonly cert?: string;
  readonly key?: string;
  readonly password?: string;
  readonly dialTimeout?: string;
  readonly commandTimeout?: string;
  readonly insecureTransport?: boolean;
}

export type ClusterAccessFlags = ConnectionFlags & EndpointFlags & { readonly access?: string; readonly etcd?: string };

/** What a command receives if it makes its own connections. */
export interface UnconnectedInput<Flags extends object> {
  readonly flags: Flags;
  readonly context: CommandContext;
}

/** What a command's implementation receives, in addition to its arguments. */
export interface CommandInput<Flags extends object = { readonly output?: string }> extends UnconnectedInput<Flags> {
  /** Connects to the agents. */
  readonly open: () => Promise<ClusterConnection>;
}
