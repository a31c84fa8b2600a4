/** The worker node, which a lab has with `--worker`. */
import { join } from 'node:path';
import type { LabShape } from '../lab-shape.ts';
import { labDirectory, mark } from '../where.ts';
import type { Node } from '../where.ts';

const name = 'worker1';
const directory = join(labDirectory, 'nodes', name);

export const worker: Node = {
  name,
  address: '10.99.0.31',
  directory,
  root: join(directory, 'root'),
  networkNamespace: `${mark}-${name}`,
  link: `lab-${name}`,
  cgroup: `${mark}/${name}`,
};

export const workersOf = (shape: Pick<LabShape, 'worker'>): readonly Node[] => (shape.worker === true ? [worker] : []);
