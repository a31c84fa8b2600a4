import { execFileSync } from 'node:child_process';
import { rootCertificates } from 'node:tls';
import { expect, test } from '@jest/globals';
import { readKubeletApiServer } from '../../../plugin/deliver/node-api-server.ts';
import { scratchRoot } from '../../agent/host/fs/scratch-root.ts';

const adminConf = `clusters:
- { name: local, cluster: { server: 'https://localhost:6443' } }
contexts:
- { name: Default, context: { cluster: local, user: user } }
current-context: Default
users:
- name: user
  user:
    client-certificate-data: Y2VydA==
    client-key-data: c2VjcmV0
`;

/** Runs the real commands on a node whose files are in a folder, so that they don't exist under their own paths. */
async function readOn(files: Readonly<Record<string, string>>) {
  await using scratch = await scratchRoot(files);
  let sent = '';
  const found = await readKubeletApiServer({
    run: ([program = '', ...words]) => {
      const belowRoot = words.map((word) => word.replaceAll(/(?<=^| )(?=\/(?:etc|var)\/)/g, scratch.folder));
      const stdout = execFileSync(program, belowRoot, { encoding: 'utf8' });
      sent += stdout;
      return Promise.resolve({ code: 0, stdout, stderr: '' });
    },
    open: () => Promise.reject(new Error('not needed')),
  });
  return { found, sent };
}

test("finds a k0s controller's API server, and leaves the administrator's key on the node", async () => {
  const { found, sent } = await readOn({ '/var/lib/k0s/pki/admin.conf': adminConf });
  expect(found).toMatchObject({ url: 'https://localhost:6443' });
  expect(sent).not.toContain('c2VjcmV0');
});

test.each(['k3s', 'rke2'])(
  "reads %s's CA on the node, and gets the same identity as from an embedded CA",
  async (name) => {
    const [ca = ''] = rootCertificates;
    const folder = `/var/lib/rancher/${name}/agent`;
    const withCa = (field: string) => ({
      [`${folder}/kubelet.kubeconfig`]: adminConf.replace('server:', `${field}, $&`),
    });
    const byPath = withCa(`certificate-authority: ${folder}/server-ca.crt`);
    const { found, sent } = await readOn({ ...byPath, [`${folder}/server-ca.crt`]: `${ca}\nPRIVATE KEY\n` });
    expect(found?.caFingerprint).toBeDefined();
    expect(found).toEqual((await readOn(withCa(`certificate-authority-data: ${btoa(ca)}`))).found);
    expect(sent).not.toContain('PRIVATE');
    expect((await readOn(byPath)).found).toEqual({ url: 'https://localhost:6443' });
  },
);
