import { execFileSync } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from '@jest/globals';
import fc from 'fast-check';
import { HostFilesystem } from '../../../agent/host/fs/root.ts';
import { renderAgentStaticPod } from '../../../agent/install/supervisor.ts';
import { renderEnvironmentFile, renderAgentSystemdUnit } from '../../../agent/install/unit.ts';
import { detectEtcd } from '../../../agent/setups/detect.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

describe('among the files that install the agent on a node,', () => {
  test('the unit restarts the agent after any exit except an uninstall', () => {
    const text = renderAgentSystemdUnit('/var/lib/kubectl-etcd');
    expect(text).toMatch(/^ExecStart=\/var\/lib\/kubectl-etcd\/program\/current\/kubectl-etcd-agent serve$/m);
    expect(text).toMatch(/^Restart=always$/m);
    expect(text).toMatch(/^StartLimitIntervalSec=0$/m);
    expect(text).toMatch(/^RestartPreventExitStatus=86$/m);
    expect(text).toMatch(/^WantedBy=multi-user.target$/m);
  });

  test('the unit sets a private umask and disables core dumps', () => {
    const text = renderAgentSystemdUnit('/var/lib/kubectl-etcd');
    expect(text).toMatch(/^LimitCORE=0$/m);
    expect(text).toMatch(/^UMask=0077$/m);
  });

  test('the environment file preserves any value, using shell quoting rules', () => {
    fc.assert(
      fc.property(fc.string({ unit: 'grapheme-ascii' }), (value) => {
        const text = renderEnvironmentFile({ NODE_NAME: value });
        expect(execFileSync('sh', ['-c', `${text}printf %s "$NODE_NAME"`]).toString()).toBe(value);
      }),
      { numRuns: 50 },
    );
  });

  test("the agent's static pod manifest isn't mistaken for etcd's", async () => {
    const root = temporaryFolder();
    const manifests = join(root, 'etc/kubernetes/manifests');
    mkdirSync(manifests, { recursive: true });
    const image = 'ghcr.io/kubectl-etcd/kubectl-etcd-agent:v1';
    const text = renderAgentStaticPod({
      image,
      stateDirectory: '/var/lib/kubectl-etcd',
      variables: { NODE_NAME: 'cp1' },
    });
    writeFileSync(join(manifests, 'kubectl-etcd-resident.yaml'), text);
    expect(text).toContain('value: cp1');
    expect(text).toMatch(/name: UV_THREADPOOL_SIZE\n +value: "16"/);
    expect(text).toMatch(/name: MALLOC_TRIM_THRESHOLD_\n +value: "131072"/);
    await expect(detectEtcd({ root: new HostFilesystem(root), node: 'cp1' })).rejects.toMatchObject({
      reason: 'etcd-not-found',
    });
  });
});
