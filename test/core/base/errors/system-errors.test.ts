import { expect, test } from '@jest/globals';
import * as v from 'valibot';
import { failureRecord } from '../../../../core/base/protocol/messages.ts';
import { isNoAnswer } from '../../../../core/base/protocol/no-answer.ts';
import { connectionCauseOf, diskCauseInMessage, diskCauseOf } from '../../../../core/base/errors/system-errors.ts';

test.each([
  ['EROFS', 'open /d: read-only file system', 'read-only'],
  ['ENOSPC', 'No space left on device', 'full'],
  ['Unknown system error -122', 'write /d: disk quota exceeded', 'quota'],
  ['EIO', 'no space left on device, after input/output error', 'failing'],
  ['Unknown system error -117', 'structure needs cleaning', 'failing'],
  ['EACCES', 'permission denied', 'denied'],
  ['ENOENT', 'inotify_add_watch /sys/fs/cgroup: no space left on device', undefined],
])('the code %s and the message %j mean %s', (code, message, cause) => {
  expect([diskCauseOf({ code }), diskCauseInMessage(message)]).toEqual([cause, cause]);
});

test.each([
  [{ code: 'ECONNREFUSED' }, 'refused'],
  [new DOMException('', 'TimeoutError'), 'timeout'],
  [{ code: 'EHOSTUNREACH' }, 'no-route'],
  [{ code: 'EAI_AGAIN' }, 'dns'],
  [{ code: 'CERT_HAS_EXPIRED' }, 'tls-expired'],
  [{ code: 'CERT_SIGNATURE_FAILURE' }, 'tls-untrusted'],
  [{ code: 'ERR_TLS_CERT_ALTNAME_INVALID' }, 'tls-wrong-name'],
  [{ code: 'ERR_SSL_WRONG_VERSION_NUMBER' }, 'tls-not-spoken'],
  [{ code: 'ERR_SSL_TLSV1_ALERT_UNKNOWN_CA' }, 'tls-failed'],
  [new Error('ECONNREFUSED'), undefined],
])('the connection error %j means %s', (error, cause) => {
  expect(connectionCauseOf(error)).toBe(cause);
});

test.each([
  [{ why: 'any words', timedOut: true }, true],
  [{ why: 'connect ECONNREFUSED' }, false],
])('whether an agent that sends %j saw a timeout: %s', (sent, expected) => {
  expect(isNoAnswer(v.parse(failureRecord, { reason: 'etcd-silent', what: '', ...sent }))).toBe(expected);
});
