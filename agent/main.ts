/**
 * The agent's entry point. Each subcommand loads only the code that it needs:
 * - `keep`: runs in the DaemonSet's pod.
 * - `reside`: installs the agent manually.
 * - `serve`: runs the agent itself.
 * - `temporary`: runs an agent for one command, on a node where none is installed.
 * - `bridge`: the remote end of an exec stream.
 * - `share`: lets other nodes copy the program's archive during an upload.
 * - `check`: the chart's test.
 * - `rehearse`: started by the agent, to run a scratch control plane.
 * - `relay`: started by the agent, to relay connections to a scratch API server.
 */
import { readConfiguration } from './configuration.ts';
import { createLogger } from './http/log.ts';
import { logUnhandledRejections } from './http/unhandled-rejections.ts';

// Silence a deprecation warning: without a server name, node:http2 uses the IP address as one, and then warns that TLS
// ignores it.
process.noDeprecation = true;
// This variable would let any server impersonate etcd, a store or another agent.
delete process.env['NODE_TLS_REJECT_UNAUTHORIZED'];
const configuration = readConfiguration(process.env);
const log = createLogger(configuration, process.stderr);
logUnhandledRejections(log);

async function main(command: string): Promise<number> {
  switch (command) {
    case 'keep':
      return (await import('./install/keeper.ts')).superviseAgent(configuration, {
        wakeReason: process.argv[3],
        serveInPod: async (why) => (await import('./run-agent.ts')).runAgentServer(configuration, why),
      });
    case 'reside':
      return (await import('./install/keeper.ts')).installAgentWithoutDaemonSet(configuration);
    case 'serve':
      return (await import('./run-agent.ts')).runAgentServer(configuration);
    case 'temporary': {
      const node = process.env['NODE_NAME'] ?? (await (await import('./install/node-name.ts')).detectNodeName('/'));
      return (await import('./run-agent.ts')).runAgentServer({ ...configuration, node, isTemporary: true });
    }
    case 'bridge':
      return (await import('./http/bridge.ts')).bridgeStdioToSocket(configuration.socketPath);
    case 'share': {
      const { shareArchive } = await import('./install/share-archive.ts');
      return shareArchive(process.argv[3] ?? '', configuration.listenHost, process.stdout);
    }
    case 'check': {
      const { checkDeclaredBackups } = await import('./declaration/check.ts');
      const { isHealthy, text } = await checkDeclaredBackups(configuration.socketPath);
      if (isHealthy) process.stdout.write(`${text}\n`);
      else process.stderr.write(`error: ${text}\n`);
      return isHealthy ? 0 : 1;
    }
    case 'rehearse':
      return (await import('./in-place/scratch-control-plane.ts')).runScratchControlPlane();
    case 'relay':
      return (await import('./backup/open/relay.ts')).runApiServerSocketRelay(process.argv.slice(3));
    case '':
      process.stderr.write(
        'kubectl-etcd-agent runs on control-plane nodes, where kubectl etcd install puts it; to run it by hand: kubectl-etcd-agent serve\n',
      );
      return 2;
    default:
      process.stderr.write(
        `kubectl-etcd-agent: unknown command "${command}"; available: keep, reside, serve, temporary and bridge\n`,
      );
      return 2;
  }
}

/**
 * Don't start an agent by default in a terminal. With dist/ on the PATH, typing `kubectl etcd agent` runs this program,
 * and that user doesn't mean to start one.
 */
const defaultCommand = process.stdout.isTTY ? '' : 'serve';

void main(process.argv[2] ?? defaultCommand).then(
  (exitCode) => (process.exitCode = exitCode),
  (error: unknown) => {
    log(error instanceof Error ? (error.stack ?? error.message) : String(error));
    process.exitCode = 1;
  },
);
