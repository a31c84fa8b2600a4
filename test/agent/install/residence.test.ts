import { mkdirSync, readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeEach, describe, expect, test } from '@jest/globals';
import { chooseSupervisor } from '../../../agent/install/supervisor.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

describe("the agent's systemd unit", () => {
  let root = '';
  let ran: string[] = [];
  let missing = '';
  beforeEach(() => {
    root = temporaryFolder();
    mkdirSync(join(root, 'run/systemd/system'), { recursive: true });
    ran = [];
    missing = '';
  });

  const run = (argv: readonly string[]) => {
    ran.push(argv.slice(0, 2).join(' '));
    return argv[0] === missing ? Promise.reject(new Error('not here')) : Promise.resolve('');
  };
  const settle = async () => {
    const parts = { hostRoot: root, stateDirectory: join(root, 'state'), image: undefined, variables: {}, run };
    await (await chooseSupervisor(parts)).install(false);
  };
  const withSelinux = () => {
    mkdirSync(join(root, 'sys/fs/selinux'), { recursive: true });
    writeFileSync(join(root, 'sys/fs/selinux/enforce'), '1');
  };

  test('is written, enabled and started, and not restarted if unchanged', async () => {
    await settle();
    expect(ran).toEqual(['systemctl enable', 'systemctl restart']);
    ran = [];
    await settle();
    expect(ran).toEqual(['systemctl enable', 'systemctl start']);
  });

  test('can be restarted without writing any file', async () => {
    const parts = { hostRoot: root, stateDirectory: join(root, 'state'), image: undefined, variables: {}, run };
    await (await chooseSupervisor(parts)).restart();
    expect(ran).toEqual(['systemctl restart']);
    expect(readdirSync(root)).toEqual(['run']);
  });

  test('is started only after the program is labelled for SELinux', async () => {
    withSelinux();
    await settle();
    expect(ran).toEqual(['chcon -R', 'systemctl enable', 'systemctl restart']);
  });

  test('is started even if SELinux labelling fails', async () => {
    withSelinux();
    missing = 'chcon';
    await settle();
    expect(ran.at(-1)).toBe('systemctl restart');
  });
});
