import { fileURLToPath } from 'node:url';
import { filesOf } from './test/support/environment/projects.ts';

// Otherwise the AWS SDK would query the cloud's metadata service for any setting that a test's store omits.
process.env['AWS_EC2_METADATA_DISABLED'] = 'true';
// Under sudo, the plugin would log in as the developer, and name them in its advice.
delete process.env['SUDO_USER'];

const everything = process.env['KUBECTL_ETCD_TEST_ALL'] === 'yes';

/** test/support/environment/projects.ts decides which project a file belongs to. */
const project = (name, settings) => ({
  displayName: name,
  testMatch: filesOf(name).map((file) => `<rootDir>/${file}`),
  transform: {
    '\\.ts$': '<rootDir>/test/support/strip-types.cjs',
    '\\.(?:yaml|sh|html)$': '<rootDir>/test/support/text-module.cjs',
  },
  extensionsToTreatAsEsm: ['.ts', '.yaml', '.sh'],
  modulePathIgnorePatterns: ['<rootDir>/dist/'],
  moduleNameMapper: {
    '^fast-check$': '<rootDir>/test/support/environment/seeded-fast-check.ts',
    '^unseeded-fast-check$': fileURLToPath(import.meta.resolve('fast-check')),
  },
  ...settings,
});

/** A file fails if no test begins or ends for `silentMinutes`. `timeScale` shortens the product's waits (core/base/time/time-scale.ts). */
const watched = ({ silentMinutes, timeScale }) => ({
  testEnvironment: '<rootDir>/test/support/environment/watched.ts',
  testEnvironmentOptions: { silentForMs: silentMinutes * 60_000, timeScale },
});

export default {
  maxWorkers: 2,
  // With --all, each concurrent disaster has a cluster of its own. More than three overload two cores.
  ...(everything && { maxConcurrency: 3 }),
  testSequencer: '<rootDir>/test/support/environment/largest-first.ts',
  // Two cores run the tests and everything they start, so this limit only ends hangs.
  testTimeout: 30_000,
  coverageProvider: 'v8',
  coverageReporters: ['json'],
  collectCoverageFrom: ['{core,agent,plugin}/**/*.ts', '!**/*.d.ts', '!**/*.generated.ts'],
  projects: [
    project('unit', {
      // With --all, one case of a simulation may take hours.
      ...watched({ silentMinutes: everything ? 24 * 60 : 3, timeScale: 1 }),
      testEnvironment: '<rootDir>/test/support/environment/no-processes.ts',
    }),
    project('story', watched({ silentMinutes: 6, timeScale: 1 })),
    project('integration', watched({ silentMinutes: 6, timeScale: 0.25 })),
    project('e2e', watched({ silentMinutes: 20, timeScale: 1 })),
    project('vm', watched({ silentMinutes: 60, timeScale: 1 })),
  ],
};
