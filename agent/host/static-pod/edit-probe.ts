import { isScalar } from 'yaml';
import { placeOf } from '../options/edit-yaml.ts';
import { editManifest, notEditable, readManifestText } from './manifest-text.ts';

/** Once a day at kubeadm's ten seconds, should anything fail to put the old number back. */
const mostFailures = 8640;

/** Gives the startup probe enough time for copying a large database: kubeadm's would restart etcd after some 250 s, again and again. */
export function withPatientProbe(text: string, file: string): string {
  const manifest = readManifestText(text, file);
  const { containerNode, containerPath, valueOf } = manifest;
  const probe = valueOf(containerNode, 'startupProbe');
  if (probe === undefined) return text;
  const threshold = valueOf(probe, 'failureThreshold');
  const place = isScalar(threshold) && typeof threshold.value === 'number' ? placeOf(text, threshold) : undefined;
  if (place === undefined) throw notEditable(file, 'the startup probe has no plain failureThreshold');
  const path = `${containerPath}/startupProbe/failureThreshold`;
  return editManifest(manifest, [{ ...place, text: String(mostFailures) }], [path]).text;
}
