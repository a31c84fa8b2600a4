import * as v from 'valibot';
import { defaultAgentPort } from '../../../core/access/names.ts';

const setByInstall = /^KUBECTL_ETCD_(?:PORT|METRICS|AUTO_ENROLL|DECLARED|INSTALLED|CLUSTER_NAME)$/;

const container = v.object({
  env: v.nullish(v.array(v.object({ name: v.string(), value: v.nullish(v.string(), '') })), []),
});
const daemonSet = v.object({
  spec: v.object({ template: v.object({ spec: v.object({ containers: v.array(container) }) }) }),
});

/**
 * The environment variables that the new agents take from the snapshot's DaemonSet: those that `install` or the chart set. A port
 * other than the default is left out, because it must be requested with `--port`.
 */
export function extractAgentEnvVars(object: unknown): Record<string, string> {
  const read = v.safeParse(daemonSet, object);
  const all = read.success ? read.output.spec.template.spec.containers.flatMap(({ env }) => env) : [];
  return Object.fromEntries(
    all
      .filter(({ name }) => setByInstall.test(name))
      .filter(({ name, value }) => name !== 'KUBECTL_ETCD_PORT' || value === String(defaultAgentPort))
      .map(({ name, value }) => [name, value]),
  );
}
