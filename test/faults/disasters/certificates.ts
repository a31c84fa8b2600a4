/** Disasters in which etcd's certificates or CAs have expired. on-lab.ts covers the rest of the control plane. */
import type { X509Certificate } from 'node:crypto';
import { readFile, rm, writeFile } from 'node:fs/promises';
import { expired } from '../../support/local/expired-pki.ts';
import { tellsYou, type Disaster } from './disaster.ts';
import type { Scene } from './scene.ts';

type Which = (certificate: X509Certificate) => boolean;

/** Replaces these certificates of the node's etcd with expired ones. */
export async function expire(scene: Scene, node: string, which: Which): Promise<void> {
  const read = (name: string) => readFile(scene.path(node, `pki/${name}`), 'utf8');
  const authority = { certificate: await read('ca.crt'), key: await read('ca.key') };
  for (const name of ['ca.crt', 'server.crt', 'peer.crt', 'healthcheck-client.crt']) {
    await writeFile(scene.path(node, `pki/${name}`), expired(await read(name), [authority], which));
  }
}

async function bootExpired(scene: Scene, which: Which): Promise<void> {
  await scene.powerCut();
  for (const node of scene.nodes) await expire(scene, node, which);
  await scene.start();
}

const error = 'x509: certificate has expired or is not yet valid';

export const certificates: readonly Disaster[] = ([1, 3] as const).flatMap((members): Disaster[] => [
  {
    symptom: 'The certificates have expired',
    agentsMatter: true,
    error,
    members,
    etcdTls: true,
    cure: 'Runs `certs renew`.',
    injure: (scene) => bootExpired(scene, ({ ca }) => !ca),
  },
  {
    symptom: 'The CA has expired',
    error,
    members,
    etcdTls: true,
    cure: 'Runs `certs renew`.',
    injure: (scene) => bootExpired(scene, ({ ca }) => ca),
  },
  {
    symptom: 'The CA has expired, and its key is not on the nodes',
    members,
    etcdTls: true,
    cure: tellsYou,
    person: /openssl x509 -in ca\.crt -signkey ca\.key/,
    injure: async (scene) => {
      await bootExpired(scene, ({ ca }) => ca);
      for (const node of scene.nodes) await rm(scene.path(node, 'pki/ca.key'));
    },
  },
]);
