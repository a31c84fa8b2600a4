/** The control plane's components on a node. */
import { apiServerReply, controlPlaneReport } from '../../base/protocol/control-plane.ts';
import { leadersReply } from '../../base/protocol/kubernetes-health.ts';
import { defineEndpoint } from './endpoint.ts';

export const controlPlaneApi = {
  report: defineEndpoint({ method: 'GET', path: '/v1/control-plane', role: 'admin', reply: controlPlaneReport }),
  apiServer: defineEndpoint({
    method: 'GET',
    path: '/v1/control-plane/api-server',
    role: 'read-only',
    reply: apiServerReply,
  }),
  /** Ends the kubelet's back-off for the controllers that have lost their API server, and returns their leases. */
  resumeControllers: defineEndpoint({
    method: 'POST',
    path: '/v1/control-plane/resume-controllers',
    role: 'admin',
    reply: leadersReply,
  }),
};
