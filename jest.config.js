// `npx jest PATH` runs any test. test/README.md explains the projects, and hack/test.sh combines them into tiers.
import { availableParallelism } from 'node:os';
import { fileURLToPath } from 'node:url';
import { restartIfNeeded } from './test/support/environment/restart.js';

await restartIfNeeded();

// Otherwise the AWS SDK would query the cloud's metadata service for any setting that a test's store omits.
process.env['AWS_EC2_METADATA_DISABLED'] = 'true';
// Under sudo, the plugin would log in as the developer, and name them in its advice.
delete process.env['SUDO_USER'];

const everything = process.env['KUBECTL_ETCD_TEST_ALL'] === 'yes';
const support = '<rootDir>/test/support/environment';

/** A file fails if no test begins or ends for `silentMinutes`. `timeScale` shortens the product's waits (core/base/time/time-scale.ts). */
const project = (displayName, { silentMinutes = 6, timeScale = 1, ...settings }) => ({
  displayName,
  roots: ['core', 'agent', 'plugin', 'test'].map((folder) => `<rootDir>/${folder}`),
  testEnvironment: `${support}/watched.ts`,
  testEnvironmentOptions: { silentForMs: silentMinutes * 60_000, timeScale },
  transform: {
    '\\.ts$': '<rootDir>/test/support/strip-types.cjs',
    '\\.(?:yaml|sh|html)$': '<rootDir>/test/support/text-module.cjs',
  },
  extensionsToTreatAsEsm: ['.ts', '.yaml', '.sh'],
  moduleNameMapper: {
    '^fast-check$': `${support}/seeded-fast-check.ts`,
    '^unseeded-fast-check$': fileURLToPath(import.meta.resolve('fast-check')),
  },
  ...settings,
});

/** The agents and the lab run only on Linux, so other systems run fewer unit tests. */
const unitTests = {
  linux: ['<rootDir>/test/**/*.test.ts', '!**/test/{integration,e2e,vm}/**'],
  darwin: ['<rootDir>/test/{core,plugin,repository/docs,repository/architecture,support}/**/*.test.ts'],
  // What the planners decide for the nodes must not depend on the user's system.
  win32: [
    '<rootDir>/test/**/windows-paths.test.ts',
    '<rootDir>/test/core/{cluster/view,cluster/operation,base/protocol}/**/*.test.ts',
    '<rootDir>/test/plugin/{repairs,safety,cluster/survivors}/**/*.test.ts',
    // These use local paths or need POSIX.
    '!**/repairs/{rebuild/**,readdress/refusals.test.ts}',
    '!**/{block-buffers,hazards,lost-keys,on-machines,output-directory,renew-all,saved-certificates,set-up-machines}.test.ts',
  ],
};

export default {
  // More workers than cores, so that a test that waits for an election leaves no core idle.
  maxWorkers: availableParallelism() + 1,
  // Each concurrent disaster of the slow cases has a cluster of its own. More than three overload two cores.
  ...(everything && { maxConcurrency: 3 }),
  testSequencer: `${support}/largest-first.js`,
  // Two cores run the tests and everything they start, so these limits only end hangs.
  testTimeout: 30_000,
  workerGracefulExitTimeout: 5000,
  globalTeardown: `${support}/setup/watch-exit.ts`,
  coverageProvider: 'v8',
  coverageReporters: ['text-summary', 'html'],
  collectCoverageFrom: ['{core,agent,plugin}/**/*.ts', '!**/*.d.ts', '!**/*.generated.ts'],
  projects: [
    project('unit', {
      testMatch: [...(unitTests[process.platform] ?? unitTests.darwin), '!**/*.{integration,conda}.*'],
      testEnvironment: `${support}/no-processes.ts`,
      // One slow case of a simulation may take hours.
      silentMinutes: everything ? 24 * 60 : 3,
    }),
    project('story', {
      testMatch: ['<rootDir>/test/integration/story/*.test.ts'],
      globalSetup: `${support}/setup/story.ts`,
    }),
    project('integration', {
      testMatch: [
        '<rootDir>/test/integration/**/*.test.ts',
        '<rootDir>/test/**/*.integration?(.slow).test.ts',
        '!**/test/integration/story/**',
        '!**/*.conda.*',
      ],
      globalSetup: `${support}/setup/integration.ts`,
      timeScale: 0.25,
    }),
    project('conda', {
      testMatch: ['<rootDir>/test/**/*.conda?(.slow).test.ts'],
      globalSetup: `${support}/setup/conda.ts`,
      timeScale: 0.25,
    }),
    project('e2e', {
      testMatch: ['<rootDir>/test/e2e/**/*.test.ts'],
      globalSetup: `${support}/setup/lab-up.ts`,
      globalTeardown: `${support}/setup/lab-down.ts`,
      setupFilesAfterEnv: [`${support}/setup/retry-in-ci.ts`],
      runner: `${support}/serial-runner.js`,
      silentMinutes: 20,
    }),
    project('vm', {
      testMatch: ['<rootDir>/test/vm/**/*.test.ts'],
      globalSetup: `${support}/setup/integration.ts`,
      runner: `${support}/serial-runner.js`,
      silentMinutes: 60,
    }),
  ],
};
