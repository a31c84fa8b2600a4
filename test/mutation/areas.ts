/** The code that `hack/mutate` changes, and the tests that must notice. */
export interface Area {
  readonly sources: readonly string[];
  /** Only fast tests, because they run for every mutant. */
  readonly tests: readonly string[];
}

export const areas: Readonly<Record<string, Area>> = {
  roles: {
    sources: ['core/api/server/{permissions,request}.ts', 'core/cluster/access/roles.ts'],
    tests: ['test/agent/http/{permissions,server,tls-listener}.test.ts'],
  },
  retention: {
    sources: ['core/backups/retention/*.ts'],
    tests: ['test/core/backups/retention/*.test.ts', 'test/agent/backup/retain.test.ts'],
  },
  safety: {
    sources: ['plugin/safety/*.ts'],
    tests: [
      'test/plugin/safety/*.test.ts',
      'test/plugin/repairs/member/{copied-member,dropped-writes,plan-start,rejected-settings}.test.ts',
      'test/plugin/repairs/{mid-upgrade,recover/diverged,defrag/plan-defrag}.test.ts',
    ],
  },
  'plan-checks': {
    sources: ['agent/operation/{verify,needs}.ts'],
    tests: [
      'test/agent/operation/{verify,verify-log.integration}.test.ts',
      'test/plugin/operation/agent-checks.test.ts',
    ],
  },
};
