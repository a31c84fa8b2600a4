import { describe, expect, test } from '@jest/globals';
import { setEtcdFlags } from '../../../agent/config-files/edit-manifest.ts';
import { kubeadm120, kubeadm131, kubeadm136, podWith } from './manifests.ts';

const three = 'cp1=https://10.0.0.11:2380,cp2=https://10.0.0.12:2380,cp3=https://10.0.0.13:2380';
const restored = { 'initial-cluster': three, 'initial-cluster-state': 'existing' };
const set = (text: string, flags: Readonly<Record<string, string | undefined>>) =>
  setEtcdFlags(text, new Map(Object.entries(flags)), '/m/etcd.yaml');

/** The removed and added lines, as in a diff. */
function difference(before: string, after: string): readonly string[] {
  const [one, other] = [before.split('\n'), after.split('\n')];
  let [same, end] = [0, 0];
  while (same < one.length && one[same] === other[same]) same += 1;
  while (end < one.length - same && end < other.length - same && one.at(-1 - end) === other.at(-1 - end)) end += 1;
  return [
    ...one.slice(same, one.length - end).map((line) => `-${line}`),
    ...other.slice(same, other.length - end).map((line) => `+${line}`),
  ];
}

/** An etcd pod whose container has these lines. */
const around = (...lines: string[]) =>
  ['kind: Pod', 'metadata: {name: etcd}', 'spec:', '  containers:', '  - name: etcd', ...lines, ''].join('\n');

describe('setting the flags for a restore', () => {
  test.each([
    ["kubeadm 1.20's", kubeadm120],
    ["kubeadm 1.31's", kubeadm131],
    ["kubeadm 1.36's", kubeadm136],
  ])('in %s manifest, updates --initial-cluster in place and appends --initial-cluster-state', (_, text) => {
    const after = set(text, restored);
    expect(after.replace(`=${three}\n`, '=cp1=https://10.0.0.11:2380\n')).not.toBe(after);
    expect(
      after
        .replace(`=${three}\n`, '=cp1=https://10.0.0.11:2380\n')
        .replace('    - --initial-cluster-state=existing\n', ''),
    ).toBe(text);
    expect(after).toContain('ca.crt\n    - --initial-cluster-state=existing\n    image:');
    expect(set(after, restored)).toBe(after);
  });

  test('adding and removing force-new-cluster leaves no trace', () => {
    const after = set(kubeadm131, { 'force-new-cluster': 'true' });
    expect(difference(kubeadm131, after)).toEqual(['+    - --force-new-cluster=true']);
    expect(set(after, { 'force-new-cluster': undefined })).toBe(kubeadm131);
  });
});

describe("a minimal edit of etcd's manifest", () => {
  test.each<[string, string, Record<string, string | undefined>, string[]]>([
    [
      'updates a flag whose value is a separate word',
      around(
        '    command:',
        '    - etcd',
        '    - --initial-cluster # whose?',
        '    - a=http://x:1 # mine',
        '    - --name',
        '    - a',
      ),
      { 'initial-cluster': 'a=http://y:1' },
      ['-    - a=http://x:1 # mine', '+    - a=http://y:1 # mine'],
    ],
    [
      'keeps the single dash of a flag written with one',
      around('    command: ', '      - etcd', '      - -initial-cluster=a=http://x:1', '      - -name=a'),
      { 'initial-cluster': 'b=http://y:1' },
      ['-      - -initial-cluster=a=http://x:1', '+      - -initial-cluster=b=http://y:1'],
    ],
    [
      'updates the last occurrence of a repeated flag',
      around('    command:', '    - etcd', '    - --name=a', '    - --name=b', '    - --data-dir=/d'),
      { name: 'c' },
      ['-    - --name=b', '+    - --name=c'],
    ],
    [
      'removes every occurrence of a flag, with its value',
      around(
        '    command:',
        '    - etcd',
        '    - --name=a',
        '    - --name',
        '    # mine',
        '    - b',
        '    - --data-dir=/d',
      ),
      { name: undefined },
      ['-    - --name=a', '-    - --name', '-    # mine', '-    - b', '+    # mine'],
    ],
    [
      "appends a flag with the list's indentation and quotes, after a trailing comment",
      around('    args:', '        -   "--name=a"', "        -   '--data-dir=/d'   # ours", '    command: [etcd]'),
      { 'initial-cluster-state': 'existing' },
      ["+        -   '--initial-cluster-state=existing'"],
    ],
    [
      'appends to a file without a final line break',
      around('    command:', '    - etcd', '    - --name=a').slice(0, -1),
      { 'force-new-cluster': 'true' },
      ['+    - --force-new-cluster=true'],
    ],
    [
      'quotes commas and copies the spacing in a flow list',
      around('    command: [ etcd,', '      --name=a,', '      --initial-cluster=a=x ]'),
      { 'initial-cluster': 'a=x,b=y', 'initial-cluster-state': 'existing' },
      [
        '-      --initial-cluster=a=x ]',
        '+      "--initial-cluster=a=x,b=y",',
        '+      --initial-cluster-state=existing ]',
      ],
    ],
    [
      'replaces a block scalar with a plain one',
      around('    command:', '    - etcd', '    - >-', '      --name=a', '    - --data-dir=/d'),
      { name: 'b' },
      ['-    - >-', '-      --name=a', '+    - --name=b'],
    ],
    [
      'quotes a value that YAML would misread',
      around('    command:', '    - etcd', '    - --name=a', '    - --initial-cluster-token', '    - t'),
      { name: 'a # b: c', 'initial-cluster-token': 'true' },
      [
        '-    - --name=a',
        '-    - --initial-cluster-token',
        '-    - t',
        '+    - "--name=a # b: c"',
        '+    - --initial-cluster-token',
        '+    - "true"',
      ],
    ],
    [
      'quotes a value that ends in a colon',
      around('    command:', '    - etcd', '    - --name=a'),
      { name: 'a:' },
      ['-    - --name=a', '+    - "--name=a:"'],
    ],
    [
      'escapes dollar signs for the kubelet',
      around('    command:', '    - etcd', '    - --name=$(NODE)', '    env:', '    - {name: NODE, value: a}'),
      { name: '$(NODE)$' },
      ['-    - --name=$(NODE)', '+    - "--name=$$(NODE)$$"'],
    ],
    [
      'adds a value to a bare boolean flag',
      around('    command:', '    - etcd', '    - --pre-vote', '    - --name=a'),
      { 'pre-vote': 'false' },
      ['-    - --pre-vote', '+    - --pre-vote=false'],
    ],
    [
      'changes an ETCD_* variable instead of adding a conflicting flag',
      around(
        '    command:',
        '    - etcd',
        '    env:',
        '    - name: ETCD_INITIAL_CLUSTER',
        '      value: "a=http://x:1" # mine',
      ),
      { 'initial-cluster': 'b=http://y:1' },
      ['-      value: "a=http://x:1" # mine', '+      value: "b=http://y:1" # mine'],
    ],
    [
      'changes an ETCD_* variable even if it is empty',
      around('    command:', '    - etcd', "    env: [{name: ETCD_INITIAL_CLUSTER_STATE, value: ''}]"),
      { 'initial-cluster-state': 'existing' },
      [
        "-    env: [{name: ETCD_INITIAL_CLUSTER_STATE, value: ''}]",
        "+    env: [{name: ETCD_INITIAL_CLUSTER_STATE, value: 'existing'}]",
      ],
    ],
    [
      'replaces a YAML alias with a literal value',
      around('    command:', '    - etcd', '    - *n', '  volumes:', '  - {name: v}').replace(
        '{name: etcd}',
        '{name: &n --name=a}',
      ),
      { name: 'b' },
      ['-    - *n', '+    - --name=b'],
    ],
    [
      'finds the flags after "tini -- etcd"',
      around('    command: [tini, --, etcd, --name=a]'),
      { name: 'b' },
      ['-    command: [tini, --, etcd, --name=a]', '+    command: [tini, --, etcd, --name=b]'],
    ],
    [
      'edits args if the image runs etcd by default',
      around('    image: registry.k8s.io/etcd:3.5.15-0', '    args:', '    - --name=a'),
      { name: 'b' },
      ['-    - --name=a', '+    - --name=b'],
    ],
    [
      'removes the last item of args',
      around('    command:', '    - etcd', '    args:', '    - --force-new-cluster', '    image: x'),
      { 'force-new-cluster': undefined },
      ['-    - --force-new-cluster'],
    ],
    [
      'removes the variable that sets an option',
      around(
        '    command: [etcd]',
        '    env:',
        '    - name: ETCD_FORCE_NEW_CLUSTER',
        '      value: "true"',
        '    - {name: A, value: b}',
      ),
      { 'force-new-cluster': undefined },
      ['-    - name: ETCD_FORCE_NEW_CLUSTER', '-      value: "true"'],
    ],
    [
      'removes the only variable',
      around(
        '    command: [etcd]',
        '    env:',
        '    - name: ETCD_FORCE_NEW_CLUSTER',
        '      value: "true"',
        '    image: x',
      ),
      { 'force-new-cluster': undefined },
      ['-    - name: ETCD_FORCE_NEW_CLUSTER', '-      value: "true"'],
    ],
  ])('%s', (_, text, flags, changes) => {
    const after = set(text, flags);
    expect(difference(text, after)).toEqual(changes);
    expect(set(after, flags)).toBe(after);
  });

  test('edits compact and indented JSON', () => {
    const container = {
      command: ['etcd', '--name=a', '--initial-cluster=a=x'],
      livenessProbe: { exec: { command: ['x'] } },
    };
    const compact = podWith(container);
    const spread = JSON.stringify(JSON.parse(compact), undefined, '\t');
    expect(set(compact, restored)).toBe(
      compact.replace('"--initial-cluster=a=x"', `"--initial-cluster=${three}","--initial-cluster-state=existing"`),
    );
    expect(JSON.parse(set(spread, restored))).toEqual(JSON.parse(set(compact, restored)));
    expect(set(set(spread, { 'force-new-cluster': 'true' }), { 'force-new-cluster': undefined })).toBe(spread);
    expect(difference(spread, set(spread, { 'force-new-cluster': 'true' }))).toEqual([
      '-\t\t\t\t\t"--initial-cluster=a=x"',
      '+\t\t\t\t\t"--initial-cluster=a=x",',
      '+\t\t\t\t\t"--force-new-cluster=true"',
    ]);
  });

  test('changes nothing if flags or variables already have the wanted values', () => {
    const text = around('    command: [etcd, --name, a]', '    env: [{name: ETCD_INITIAL_CLUSTER, value: "a=x"}]');
    expect(set(text, { name: 'a', 'initial-cluster': 'a=x', 'force-new-cluster': undefined })).toBe(text);
  });
});

describe('refuses to edit', () => {
  test.each<[string, string, Record<string, string | undefined>, RegExp]>([
    [
      'etcd started through a shell',
      podWith({ command: ['sh', '-c', 'exec etcd --name=a'] }),
      { name: 'b' },
      /through a shell/,
    ],
    [
      'etcd started through a shell, without flags',
      podWith({ command: ['sh', '-c', 'etcd'] }),
      { name: 'b' },
      /through a shell/,
    ],
    [
      'etcd started by a shell script',
      podWith({ command: ['sh', '-c', 'etcd --name=$(hostname)'] }, [], { component: 'etcd' }),
      { name: 'b' },
      /through a shell/,
    ],
    [
      '--config-file',
      podWith({ command: ['etcd', '--config-file=/e.yaml'] }),
      { name: 'b' },
      /configuration file \/e\.yaml/,
    ],
    [
      'a configuration file set by a variable',
      podWith({ command: ['etcd'], env: [{ name: 'ETCD_CONFIG_FILE', value: '/e.yaml' }] }),
      { name: 'b' },
      /configuration file/,
    ],
    [
      'the option set by a variable with valueFrom',
      podWith({
        command: ['etcd'],
        env: [{ name: 'ETCD_NAME', valueFrom: { fieldRef: { fieldPath: 'spec.nodeName' } } }],
      }),
      { name: 'b' },
      /ETCD_NAME in its environment has no plain value/,
    ],
    [
      'an inherited variable that would keep a removed option set',
      around('    command: [etcd]', '    <<: {env: [{name: ETCD_FORCE_NEW_CLUSTER, value: "true"}]}'),
      { 'force-new-cluster': undefined },
      /ETCD_FORCE_NEW_CLUSTER in its environment/,
    ],
    [
      'a command with a positional argument',
      podWith({ command: ['etcd', '--name=a', 'word'] }),
      { 'data-dir': '/d' },
      /would have no effect/,
    ],
    ['no command at all', podWith({ image: 'etcd:3.5' }), { name: 'b' }, /is not a list of words in its container/],
    [
      'a command list that two containers share',
      around('    command: &c [etcd, --name=a]', '  - name: other', '    command: *c'),
      { name: 'b' },
      /spec\/containers\/1\/command\/1 would change/,
    ],
    [
      'a YAML anchor on the flag that is used elsewhere',
      around('    command: [etcd, &n --name=a]', '  - name: other', '    command: [x, *n]'),
      { name: 'b' },
      /spec\/containers\/1\/command\/1 would change/,
    ],
    [
      'a pod that does not run etcd',
      'kind: Pod\nmetadata: {name: x}\nspec: {containers: [{name: x, command: [x]}]}',
      { name: 'b' },
      /does not run etcd/,
    ],
  ])('a manifest with %s', (_, text, flags, why) => {
    expect(() => set(text, flags)).toThrow(
      expect.objectContaining({ reason: 'manifest-not-editable', exit: 5, message: expect.stringMatching(why) }),
    );
  });

  test("text that isn't a manifest", () => {
    expect(() => set('kind: Pod\nspec: [', { name: 'a' })).toThrow(
      expect.objectContaining({ reason: 'manifest-unreadable' }),
    );
  });
});
