import { describe, expect, test } from '@jest/globals';
import fc from 'fast-check';
import protobuf from 'protobufjs';
import { SnapshotResponseDecoder } from '../../../../core/cluster/etcd/snapshot-stream.ts';

/** etcd's own message, written by a real encoder. */
const SnapshotResponse = protobuf.Root.fromJSON({
  nested: {
    Header: {
      fields: {
        clusterId: { type: 'uint64', id: 1 },
        memberId: { type: 'uint64', id: 2 },
        revision: { type: 'int64', id: 3 },
      },
    },
    SnapshotResponse: {
      fields: {
        header: { type: 'Header', id: 1 },
        remainingBytes: { type: 'uint64', id: 2 },
        blob: { type: 'bytes', id: 3 },
        version: { type: 'string', id: 4 },
      },
    },
  },
}).lookupType('SnapshotResponse');

function envelope(message: Uint8Array): Buffer {
  const head = Buffer.alloc(5);
  head.writeUInt32BE(message.length, 1);
  return Buffer.concat([head, message]);
}

function blobsOf(stream: Buffer, sizes: readonly number[]): Buffer {
  const blobs = new SnapshotResponseDecoder();
  const found: Buffer[] = [];
  for (let at = 0, index = 0; at < stream.length; index += 1) {
    const size = sizes[index % sizes.length] ?? 1;
    found.push(...blobs.push(stream.subarray(at, at + size)));
    at += size;
  }
  blobs.end();
  return Buffer.concat(found);
}

describe("the decoder of etcd's gRPC snapshot stream", () => {
  test('extracts the blobs of any messages, however the stream is chunked', () => {
    const message = fc.record(
      {
        header: fc.record({ clusterId: fc.nat(), memberId: fc.nat(), revision: fc.nat() }),
        remainingBytes: fc.nat(),
        blob: fc.uint8Array({ maxLength: 300 }),
        version: fc.string({ maxLength: 10 }),
      },
      { requiredKeys: [] },
    );
    fc.assert(
      fc.property(
        fc.array(message, { maxLength: 10 }),
        fc.array(fc.integer({ min: 1, max: 97 }), { minLength: 1 }),
        (sent, sizes) => {
          const stream = Buffer.concat(
            sent.map((one) => envelope(SnapshotResponse.encode(SnapshotResponse.create(one)).finish())),
          );
          expect(blobsOf(stream, sizes)).toEqual(Buffer.concat(sent.map(({ blob }) => Buffer.from(blob ?? []))));
        },
      ),
      { numRuns: 300 },
    );
  });

  test.each([
    ['a compressed message', '0100000001' + '00'],
    ['a message of 2 GiB', '0080000000'],
    ['a field longer than its message', '0000000003' + '1a7f00'],
    ['a field of an unknown wire type', '0000000002' + '1d00'],
    ['a field tag without a value', '0000000001' + '1a'],
    ['an unterminated varint', '0000000002' + '10ff'],
    ['a varint longer than ten bytes', '000000000d' + '10' + 'ff'.repeat(11) + '01'],
    ['a truncated header', '000000'],
    ['a truncated blob', '0000000004' + '1a02aa'],
  ])('rejects %s', (_what, hex) => {
    expect(() => blobsOf(Buffer.from(hex, 'hex'), [1])).toThrow();
    expect(() => blobsOf(Buffer.from(hex, 'hex'), [1000])).toThrow();
  });

  test('either rejects random bytes or yields no more than it was given', () => {
    fc.assert(
      fc.property(fc.uint8Array({ maxLength: 200 }), (bytes) => {
        let lengthBytes = 0;
        try {
          lengthBytes = blobsOf(Buffer.from(bytes), [7]).length;
        } catch (error) {
          expect(error).toBeInstanceOf(Error);
        }
        expect(lengthBytes).toBeLessThanOrEqual(bytes.length);
      }),
      { numRuns: 3000 },
    );
  });
});
