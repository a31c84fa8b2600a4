/** The README's command for a good day, against a real S3 server. */
import { join } from 'node:path';
import { expect } from '@jest/globals';
import { run } from '../lab/command.ts';
import { installPackages } from '../lab/packages.ts';
import { bridge } from '../lab/where.ts';
import { done } from '../support/local/expect-code.ts';
import { testAll } from '../support/local/tier.ts';
import { makeBucket, startSwift } from '../integration/stores/swift-server.ts';
import { consent, restoreCaseMs } from './restoring.ts';
import { clusterName, openStage } from './stage.ts';

testAll(
  'install --backup-to stores an encrypted backup that rclone, age, zstd and etcdutl restore',
  async () => {
    await installPackages(['age', 'zstd', 'rclone']);
    await using cleanup = new AsyncDisposableStack();
    const stage = cleanup.adopt(await openStage({ installed: false }), ({ close }) => close());
    const swift = cleanup.adopt(await startSwift({ address: bridge.address }), (server) => server.stop());
    await makeBucket(swift, 'backups');
    await stage.kubectl('create', 'configmap', 'first-backup', '--from-literal=word=swordfish');
    cleanup.defer(async () => {
      await stage.kubectl('delete', 'configmap', 'first-backup');
      await stage.plugin(['schedule', 'remove', 'main']);
      await stage.plugin(['store', 'remove', 'main', ...consent]);
    });

    const environment = {
      AWS_ACCESS_KEY_ID: swift.credentials.accessKeyId,
      AWS_SECRET_ACCESS_KEY: swift.credentials.secretAccessKey,
      AWS_ENDPOINT_URL_S3: swift.endpoint,
      AWS_REGION: swift.region,
    };
    const key = join(stage.work, 'backup-key.txt');
    const backups = ['--backup-to', 's3://backups/prod', '--every', '2h', '--credentials-env', '--backup-key', key];
    done(await stage.plugin(['install', '--name', clusterName, ...backups], { environment }));

    // rclone fails if AWS_CA_BUNDLE is set, although this server uses plain HTTP.
    const withoutUs = `set -eo pipefail; cd ${stage.work}; unset AWS_CA_BUNDLE; export RCLONE_CONFIG=rclone.conf
      rclone --s3-env-auth --s3-provider Other --s3-endpoint "$AWS_ENDPOINT_URL_S3" --s3-region "$AWS_REGION" \\
        copy --include '*.db.zst.age' :s3:backups/prod fetched
      age -d -i ${key} "$(ls fetched/*.db.zst.age | head -n1)" | zstd -d > snapshot.db
      ${join(stage.lab.etcdDirectory, 'etcdutl')} snapshot restore snapshot.db --data-dir restored
      grep -ac swordfish restored/member/snap/db`;
    expect(Number(await run(['bash', '-c', withoutUs], { env: environment }))).toBeGreaterThan(0);
  },
  restoreCaseMs,
);
