import type * as v from 'valibot';
import { extendCaValidity, findCertificateForKey } from '../../core/certificates/authority.ts';
import { parseCertificates } from '../../core/certificates/identity.ts';
import { issueKeyPair } from '../../core/certificates/issue-pair.ts';
import { readKubeconfig } from '../../core/certificates/kubeconfig.ts';
import { advise, Failure, catchFailure, refusalFailure } from '../../core/failure.ts';
import { kubeletProfile } from '../../core/operation/certificate-profile.ts';
import {
  caCertificateRequest,
  certificatesPath,
  clientCertificateRequest,
  type ClientCertificateReply,
} from '../../core/protocol/certificates.ts';
import { findApiServer } from '../api-server/api-server.ts';
import { findFormerControlPlane, listKubelets, reportPublication } from '../api-server/kubelets.ts';
import { controlPlaneCertificates } from '../api-server/control-plane-certificates.ts';
import { certificateLocations, clientCertificateLocations } from '../config-files/read-certificates.ts';
import type { HostNode } from '../host/fs/root.ts';
import { readManifests } from '../runtime/manifest-directory.ts';
import type { Routes } from '../serve/server.ts';
import type { DetectedEtcdConfig } from '../setups/host.ts';

interface Parts extends HostNode {
  readonly find: () => Promise<DetectedEtcdConfig>;
}

/** Routes that sign with this node's CAs. A CA's key never leaves the node. */
export function certificateRoutes(parts: Parts): Routes {
  return {
    [`POST ${certificatesPath.authority}`]: async (asked) => ({
      json: { certificate: await authorityIn(await asked.json(caCertificateRequest), parts) },
    }),
    [`POST ${certificatesPath.client}`]: async (asked) => {
      const { kubeletOf } = await asked.json(clientCertificateRequest);
      const former = kubeletOf === undefined ? undefined : await findFormerControlPlane(parts, asked.signal);
      return { json: { ...(await issueClient(kubeletOf, parts)), former } };
    },
    [certificatesPath.kubelets]: async ({ signal }) => ({ json: { kubelets: await listKubelets(parts, signal) } }),
    [certificatesPath.published]: async ({ signal }) => ({
      json: await reportPublication({ ...parts, root: parts.root.cached() }, signal),
    }),
  };
}

/** Serves only CAs that etcd or the API server uses, so that no other file can be read or signed. */
async function authorityIn(
  { file, extend }: v.InferOutput<typeof caCertificateRequest>,
  parts: Parts,
): Promise<string> {
  const { root, node } = parts;
  const [found, server] = await Promise.all([catchFailure(parts.find()), apiServerOf(parts)]);
  if (found instanceof Failure && found.reason !== 'etcd-external') throw found;
  const apiServer = server?.etcdTls;
  const known = [
    ...(found instanceof Failure
      ? clientCertificateLocations(apiServer)
      : await certificateLocations({ ...found, root, apiServer })),
    ...(await controlPlaneCertificates(server, found instanceof Failure ? undefined : found.etcd, parts)),
  ].find((each) => each.file === file && each.role.endsWith('-ca'));
  const unknown = () =>
    refusalFailure({ reason: 'authority-unusable', what: `${file} is not a CA that is in use`, node });
  if (known === undefined) throw unknown();
  const certificate = await root.readText(file);
  const key = known.keyFile === undefined ? '' : await root.readText(known.keyFile);
  if (extend) return extendCaValidity({ certificate, key });
  const current = findCertificateForKey(parseCertificates(certificate), key);
  if (current === undefined) throw unknown();
  return current.toString();
}

async function issueClient(kubeletOf: string | undefined, parts: Parts): Promise<ClientCertificateReply> {
  const { root, node } = parts;
  const etcd = (await parts.find().catch(() => undefined))?.etcd;
  const reports = await controlPlaneCertificates(await apiServerOf(parts), etcd, parts);
  const [ca, admin] = ['kubernetes-ca', 'admin.conf'].map((role) => reports.find((each) => each.role === role));
  if (ca?.keyFile === undefined || admin?.kubeconfig === undefined)
    throw refusalFailure({
      reason: 'authority-unusable',
      what: 'cannot issue a certificate for the API server',
      node,
      why: `this needs the Kubernetes CA with its key, and /etc/kubernetes/admin.conf, as kubeadm creates them`,
      next: advise`list the nodes' certificates: $ kubectl etcd certs check -o wide`,
    });
  const authority = { certificate: await root.readText(ca.file), key: await root.readText(ca.keyFile) };
  const own = await root.readText(admin.file);
  const like =
    kubeletOf !== undefined
      ? { profile: kubeletProfile(kubeletOf) }
      : { old: admin.keyFile === undefined ? readKubeconfig(own, admin.file).client?.certificate : own };
  const { certificate, key } = issueKeyPair({ authority, ...like });
  return { server: admin.kubeconfig.server, authority: authority.certificate, certificate, key };
}

async function apiServerOf(on: HostNode) {
  return await findApiServer(await readManifests(on.root), on);
}
