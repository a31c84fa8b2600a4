import type { Installer } from '../../core/protocol/messages.ts';
import type { Guide } from './guide.ts';
import { k0s } from './k0s.ts';
import { k3s } from './k3s.ts';
import { kops } from './kops.ts';
import { openshift } from './openshift.ts';
import { rke1 } from './rke1.ts';
import { rke2 } from './rke2.ts';

/** Talos has no guide: it runs only its own programs, so it can't have an agent. */
export const guides: Readonly<Record<Installer, Guide>> = { k0s, k3s, kops, openshift, rke1, rke2 };
