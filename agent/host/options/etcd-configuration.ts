import { yamlLimitBytes } from '../../../core/files/bounded-yaml.ts';
import type { EtcdFlags } from '../../../core/operation/steps.ts';
import type { Workload } from '../../../core/operation/workload.ts';
import { decodeJson } from '../../../core/protocol/decode.ts';
import { assertNotManaged } from '../distributions/installer-of.ts';
import { isThere } from '../fs/durable.ts';
import type { HostRoot } from '../fs/root.ts';
import { processDescription, withFlags } from '../process.ts';
import { setEtcdFlags, variableOf } from '../static-pod/edit-manifest.ts';
import { setEnvironment } from '../systemd/edit-environment.ts';
import { setConfigFile } from './edit-config-file.ts';

/** The file that says how etcd of a workload is started, as far as an operation changes it. */
export interface EtcdConfiguration {
  /** A path of the host; undefined where only whoever starts it knows it. */
  readonly file: string | undefined;
  /** The same text with other flags, and nothing else that is other. @throws {Failure} `manifest-not-editable`, `environment-not-editable`, `config-file-not-editable`. */
  readonly withFlags: (text: string, flags: EtcdFlags) => string;
}

/** Undefined where it is left as it is: of what is not etcd, and of a unit that has the flags in its command line. */
export function etcdConfigurationOf(workload: Workload): EtcdConfiguration | undefined {
  if (workload.component !== 'etcd') return undefined;
  if (workload.by !== 'process' && workload.configuration?.isConfigFile === true) {
    const { file } = workload.configuration;
    return { file, withFlags: (text, flags) => setConfigFile(text, wanted(flags), file) };
  }
  if (workload.by === 'static-pod') {
    const { file } = workload;
    return { file, withFlags: (text, flags) => setEtcdFlags(text, wanted(flags), file) };
  }
  if (workload.by === 'process') return { file: undefined, withFlags: editDescription };
  if (workload.configuration === undefined) return undefined;
  const { file } = workload.configuration;
  const variables = (flags: EtcdFlags) => new Map([...wanted(flags)].map(([name, value]) => [variableOf(name), value]));
  return { file, withFlags: (text, flags) => setEnvironment(text, variables(flags), file) };
}

/** Makes the edit of what starts etcd, and writes nothing. @throws {Failure} `manifest-not-editable`, `environment-not-editable`, `managed-elsewhere`. */
export async function tryFlags(workload: Workload, flags: EtcdFlags, root: HostRoot): Promise<void> {
  await assertNotManaged(workload, { root });
  const configuration = etcdConfigurationOf(workload);
  if (configuration?.file === undefined) return;
  // A fence, or an operation that is over, has put it aside already.
  const isAside = workload.by === 'static-pod' && !(await isThere(await root.here(workload.file)));
  const file = isAside && configuration.file === workload.file ? workload.aside : configuration.file;
  configuration.withFlags(await root.readYaml(file, yamlLimitBytes), flags);
}

/** JSON knows no undefined. */
function wanted(flags: EtcdFlags): Map<string, string | undefined> {
  return new Map(Object.entries(flags).map(([name, value]) => [name, value ?? undefined]));
}

function editDescription(text: string, flags: EtcdFlags): string {
  const description = decodeJson(processDescription, text, { what: 'etcd.json' });
  const [program = '', ...words] = description.command;
  return JSON.stringify({ ...description, command: [program, ...withFlags(words, wanted(flags))] });
}
