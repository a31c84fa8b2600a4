import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, test } from '@jest/globals';
import * as v from 'valibot';
import { parseAllDocuments } from 'yaml';
import { howToAllow } from '../../../../plugin/connect/agent/permission.ts';

const denied = (verb: string, resource: string, user = 'anna') =>
  `${resource} is forbidden: User "${user}" cannot ${verb} resource "${resource}" in API group ""`;
const bindRole = 'kubectl -n kubectl-etcd create rolebinding anna --role=kubectl-etcd-operator --user=anna';
const bindClusterRole = 'kubectl create clusterrolebinding anna --clusterrole=kubectl-etcd-operator --user=anna';

const roles = v.looseObject({
  kind: v.picklist(['ClusterRole', 'Role']),
  rules: v.array(v.looseObject({ resources: v.array(v.string()), verbs: v.array(v.string()) })),
});
const manifest = await readFile(join(import.meta.dirname, '../../../../manifests/rbac.yaml'), 'utf8');
const rights = parseAllDocuments(manifest).flatMap((document) => {
  const read = v.safeParse(roles, document.toJS());
  if (!read.success) return [];
  const { kind, rules } = read.output;
  return rules.flatMap(({ resources, verbs }) =>
    resources.flatMap((resource) => verbs.map((verb): [string, string, string] => [kind, verb, resource])),
  );
});

test.each(rights)('the %s of the manifests lets one %s %s: its binding is missing', (kind, verb, resource) => {
  const commands = kind === 'Role' ? [bindRole] : [bindClusterRole, bindRole];
  expect(howToAllow(denied(verb, resource))).toBe(`an administrator can allow it: ${commands.join('\n')}`);
});

test('what neither role allows wants more than a binding', () => {
  expect(howToAllow(denied('delete', 'namespaces'))).toMatch(/^this needs cluster-admin/);
});

test('a name of any kind becomes a command that works', () => {
  expect(howToAllow(denied('list', 'pods', 'https://sso.example/#a b'))).toBe(
    "an administrator can allow it: kubectl -n kubectl-etcd create rolebinding 'https:--sso.example-#a b' --role=kubectl-etcd-operator --user='https://sso.example/#a b'",
  );
});

test('a refusal for another reason is not for want of a binding', () => {
  expect(howToAllow('pods "agent" is forbidden: violates PodSecurity "restricted:latest"')).toBeUndefined();
});
