import { createHash } from 'node:crypto';
import { Readable } from 'node:stream';
import { writeBlocks } from '../../../core/base/protocol/block-writer.ts';
import { failureToRecord } from '../../../core/base/protocol/failure-record.ts';
import { type FileUpload, sendFile } from '../../operation/session.ts';
import type { NodeConfiguration } from './node-configuration.ts';
import { configurationFile, newFilesOf } from './plan-in-place.ts';

/** Uploads a node's new files, which its `receive` step waits for. */
export async function sendConfiguration(
  configuration: NodeConfiguration,
  upload: Omit<FileUpload, 'node' | 'file'>,
): Promise<void> {
  const content = Buffer.from(JSON.stringify(newFilesOf(configuration, upload.plan.id)));
  const bytes = writeBlocks(Readable.from([content]), {
    compression: 'zstd',
    end: () => ({ lengthBytes: content.length, sha256: createHash('sha256').update(content).digest('hex') }),
    failure: (error) => failureToRecord(error, 'this machine'),
  });
  await sendFile({ ...upload, node: configuration.state.node, file: configurationFile, bytes });
}
