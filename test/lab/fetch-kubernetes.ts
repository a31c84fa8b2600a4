/** Fetches the API server that some integration tests start, so that the download doesn't count against their timeout. */
import { kubernetesBinaries } from './kubernetes-build.ts';

await kubernetesBinaries('1.34');
