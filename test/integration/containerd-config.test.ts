/** From an edit of containerd's files to doctor's words, with the real containerd and the log of a real start. */
import { beforeAll, expect, test } from '@jest/globals';
import { spawn } from 'node:child_process';
import { chmod, readdir, utimes } from 'node:fs/promises';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { compareConfiguration } from '../../agent/control-plane/references/compare-files.ts';
import { createHostCommandRunner } from '../../agent/host/host-commands.ts';
import { criSetting, dumpContainerdConfig, findContainerdCommand } from '../../agent/runtime/containerd.ts';
import { createLocalEtcdAccessor } from '../../agent/setups/local-etcd.ts';
import { scratchRoot } from '../agent/host/fs/scratch-root.ts';
import { containerdPackage } from '../lab/containerd-2.ts';
import { describeEach } from '../support/local/tier.ts';
import { diagnose } from '../plugin/diagnosis/checked.ts';
import { inspected } from '../plugin/diagnosis/inspections.ts';
import { controlPlaneOf } from '../plugin/repairs/config-repair/control-planes.ts';

/** Not the default path, as on Flatcar. */
const main = '/etc/runtime/config.toml';
const dropIn = '/etc/runtime/conf.d/gpu.toml';
const cri = 'plugins."io.containerd.grpc.v1.cri"';
const runcTables = `[${cri}.containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
[${cri}.containerd.runtimes.runc.options]
SystemdCgroup = true
`;
const original = `version = 2
imports = ["/etc/runtime/conf.d/*.toml"]
[${cri}]
sandbox_image = "localhost/pause:1"
[${cri}.registry.configs.localhost.auth]
password = "hunter1"
${runcTables}`;
const runc = 'plugins.io.containerd.grpc.v1.cri.containerd.runtimes.runc';
const useSystemd = `set ${runc}.options.SystemdCgroup to true`;
type Files = Readonly<Record<string, string>>;

/** The command sees the node's /etc, and has no network and no lasting state. */
function confined(folder: string, argv: readonly string[]): string[] {
  const script =
    'for each in /run /opt /var/lib; do mount -t tmpfs none $each; done; mount --bind "$0/etc" /etc; exec "$@"';
  return ['--mount', '--net', 'sh', '-ec', script, folder, ...argv];
}

describeEach(['1.6', '2'], ['2'])('containerd %s', (version) => {
  let program: string;
  let journal: string;

  async function nodeWith(edited: Files = {}) {
    const unit = `[Service]\nEnvironment=FILE=${main}\nExecStart=${program} --config \${FILE}`;
    const scratch = await scratchRoot({
      '/etc/systemd/system/containerd.service': unit,
      '/etc/hosts': '127.0.0.1 localhost',
      [main]: original,
      [program]: 'stands for the program',
      ...edited,
    });
    const { folder } = scratch;
    await chmod(join(folder, program), 0o755);
    for (const path of ['', ...(await readdir(folder, { recursive: true }))]) {
      if (!(`/${path}` in edited)) await utimes(join(folder, path), 1, 1);
    }
    return {
      ...scratch,
      node: 'cp1',
      stateDirectory: join(folder, 'state'),
      etcd: createLocalEtcdAccessor({ node: 'cp1', hostRoot: folder, processDirectory: undefined }),
      retiredManifests: () => Promise.resolve([]),
      run: async (argv: readonly string[]) => {
        if (argv.includes(program)) return await createHostCommandRunner('/')(['unshare', ...confined(folder, argv)]);
        return argv.includes('journalctl') ? journal : '';
      },
    };
  }

  /** @param named the settings that containerd's own error names. Without any, containerd runs. */
  async function doctorAfter(edited: Files, ...named: string[]) {
    await using node = await nodeWith(edited);
    const configuration = await compareConfiguration(node);
    expect(JSON.stringify(configuration)).not.toMatch(/hunter|\/etc\/containerd\/config/);
    const error = `cannot start${named.map((name) => `: bad "${name}"`).join('')}`;
    const runtime = { name: 'containerd', ...(named.length > 0 && { state: 'exiting' as const, error }) };
    const ofNodes = [
      { controlPlane: controlPlaneOf({ runtime, 'kube-apiserver': { state: 'exiting' } }), configuration },
    ];
    const { findings } = diagnose(inspected([{ answeredAt: new Date().toISOString() }], { ofNodes })).diagnosis;
    const evidence = findings.flatMap((finding) => [...finding.evidence, ...(finding.observations ?? [])]).join('\n');
    expect(evidence).not.toMatch(/^[+-] version/m);
    return { evidence, steps: findings.flatMap(({ commands }) => commands).join('\n') };
  }

  beforeAll(async () => {
    program = join(await containerdPackage(version === '2' ? 'sid' : 'bookworm'), 'usr/bin/containerd');
    await using node = await nodeWith();
    const daemon = spawn('unshare', confined(node.folder, [program, '--config', main]), { timeout: 20_000 });
    for await (const line of createInterface(daemon.stderr)) {
      if (!/start(?:ing)? cri plugin/i.test(line)) continue;
      journal = `1000.5 cp1 containerd[71]: ${line}`;
      daemon.kill('SIGKILL');
    }
  }, 300_000);

  test('tells its pause image', async () => {
    await using node = await nodeWith();
    const settings = await dumpContainerdConfig(await findContainerdCommand(node), node);
    expect(criSetting(settings, 'sandbox_image')).toBe('localhost/pause:1');
  });

  test.each([
    ['a changed key', original.replace('= true', '= false')],
    ['a removed key', original.replace('SystemdCgroup = true', '')],
  ])("shows %s, and advises undoing it in the file's own format if an error names it", async (_, text) => {
    expect(await doctorAfter({ [main]: text })).toEqual({
      evidence: expect.stringContaining(`- ${runc}.options.SystemdCgroup: true`),
      steps: expect.not.stringContaining(main),
    });
    expect((await doctorAfter({ [main]: text }, 'SystemdCgroup')).steps).toContain(`in ${main}, ${useSystemd}\n`);
  });

  test('shows the right value of a wrong runtime_type', async () => {
    const { evidence } = await doctorAfter({ [main]: original.replace('runc.v2', 'runc.v9') });
    expect(evidence).toContain(`- ${runc}.runtime_type: io.containerd.runc.v2`);
  });

  test('advises nothing about a file that was only saved again', async () => {
    const { evidence, steps } = await doctorAfter({ [main]: original });
    expect(evidence).not.toMatch(/earlier start|runtime_type|SystemdCgroup/);
    expect(steps).not.toContain(main);
  });

  test('blames the drop-in that overrides the main file', async () => {
    const { steps } = await doctorAfter(
      { [dropIn]: `version = 2\n${runcTables.replace('= true', '= false')}` },
      'SystemdCgroup',
      'sandbox_image',
    );
    expect(steps).toMatch(new RegExp(`in ${dropIn}, .*${useSystemd}`));
    // containerd 1 replaces the whole table.
    expect(steps.includes('sandbox_image to localhost/pause:1')).toBe(version === '1.6');
    expect(steps).not.toContain(main);
  });

  test.each([main, dropIn])('names %s if containerd cannot parse it', async (path) => {
    const { evidence, steps } = await doctorAfter({ [path]: `${original}broken = [` }, 'toml');
    expect(evidence).toContain(`${path} cannot be parsed`);
    expect(steps).toContain(`correct ${path}`);
  });

  test("doesn't take a file with a wrong value for an empty one", async () => {
    const { evidence } = await doctorAfter({ [main]: original.replace('= true', '= True') }, 'toml');
    expect(evidence).toContain(`${main} cannot be parsed`);
    expect(evidence).not.toContain('sandbox_image');
  });

  if (version === '2') {
    test('finds the settings that were lost when the defaults replaced a file of the old format', async () => {
      const defaults = await createHostCommandRunner('/')([program, 'config', 'default']);
      const { evidence, steps } = await doctorAfter(
        { [main]: defaults, [`${main}.bak`]: original },
        'sandbox',
        'SystemdCgroup',
      );
      expect(evidence).not.toContain('grpc.v1.cri');
      expect(steps).toContain('cri.v1.images.pinned_images.sandbox to localhost/pause:1');
      expect(steps).toContain('cri.v1.runtime.containerd.runtimes.runc.options.SystemdCgroup to true');
    });
  }
});
