import { defineGroup, formerName } from './command.ts';
import { copy } from './snapshot/copy.ts';
import { deleteSnapshot } from './snapshot/delete.ts';
import { diff } from './snapshot/diff.ts';
import { get } from './snapshot/get.ts';
import { importSnapshot } from './snapshot/import.ts';
import { keys } from './snapshot/keys.ts';
import { list } from './snapshot/list.ts';
import { objects } from './snapshot/objects.ts';
import { prune } from './snapshot/prune.ts';
import { putBack } from './snapshot/put-back.ts';
import { save } from './snapshot/save.ts';
import { status } from './snapshot/status.ts';
import { usage } from './snapshot/usage.ts';
import { verify } from './snapshot/verify.ts';

export const snapshot = defineGroup({
  name: 'snapshot',
  summary: 'Save, verify, list and read snapshots',
  examples: {
    'Save a snapshot to the current directory': 'kubectl etcd snapshot save',
    'Bring back a deleted object': 'kubectl etcd snapshot put-back deployment/cart -n shop --snapshot backup.db',
  },
  commands: [
    save,
    verify,
    list,
    copy,
    importSnapshot,
    deleteSnapshot,
    prune,
    status,
    objects,
    formerName('ls', objects),
    get,
    putBack,
    keys,
    usage,
    diff,
  ],
});
