/**
 * Lists all endpoints, for the agent and the tests. The plugin imports only the groups that it calls, because schemas
 * take time to load.
 */
import { accessApi, relayApi } from './access.ts';
import { agentApi } from './agent.ts';
import { backupApi, scheduleApi } from './backups.ts';
import { certificateApi } from './certificates.ts';
import { controlPlaneApi } from './control-plane.ts';
import type { EndpointAddress } from './endpoint.ts';
import { fetchApi } from './fetch.ts';
import { forwardingApi } from './forwarding.ts';
import { inPlaceApi } from './in-place.ts';
import { inspectionApi } from './inspection.ts';
import { installerApi } from './installer.ts';
import { keyApi } from './keys.ts';
import { maintenanceApi } from './maintenance.ts';
import { memberApi } from './members.ts';
import { newMachineApi } from './new-machine.ts';
import { backupDiscoveryApi, salvageApi } from './node-files.ts';
import { nodeStateApi } from './node-state.ts';
import { coordinatorApi, operationApi, retainedDataApi } from './operations.ts';
import { drillApi, scratchClusterApi } from './scratch-cluster.ts';
import { storeApi } from './stores.ts';

const groups = [
  accessApi,
  agentApi,
  backupApi,
  backupDiscoveryApi,
  certificateApi,
  controlPlaneApi,
  coordinatorApi,
  drillApi,
  fetchApi,
  forwardingApi,
  inPlaceApi,
  inspectionApi,
  installerApi,
  keyApi,
  maintenanceApi,
  memberApi,
  newMachineApi,
  nodeStateApi,
  operationApi,
  relayApi,
  retainedDataApi,
  salvageApi,
  scheduleApi,
  scratchClusterApi,
  storeApi,
];

export const allEndpoints: readonly EndpointAddress[] = groups.flatMap((group) =>
  Object.values<EndpointAddress>(group),
);
