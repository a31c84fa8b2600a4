/** Keeps packages that are slow to load out of a command's start. */
import { dirname } from 'node:path';
import type { Plugin } from 'esbuild';

/**
 * These export one function each. Loading them builds Unicode tables, which takes as long as starting Node, and most
 * output is never measured with them. Their callers are synchronous, and can't use `import()`.
 */
export const loadTextPackagesOnFirstCall: Plugin = {
  name: 'load text packages on first call',
  setup: (bundler) => {
    const namespace = 'on-first-call';
    bundler.onResolve(
      { filter: /^(?:cli-truncate|string-width|wrap-ansi)$/, namespace: 'file' },
      ({ path, importer }) =>
        importer.includes('node_modules') ? undefined : { path, namespace, pluginData: dirname(importer) },
    );
    bundler.onLoad({ filter: /./, namespace }, ({ path, pluginData }) => ({
      contents: `let loaded; export default (...args) => (loaded ??= require("${path}").default)(...args);`,
      resolveDir: String(pluginData),
    }));
  },
};

/**
 * The Kubernetes client's KubeConfig also imports the generated API with its HTTP library, a YAML parser and an OpenID
 * Connect client. The methods that we call (plugin/connect/kubeconfig/client-node.ts) use none of them.
 */
export const withoutUnusedKubernetesClient: Plugin = {
  name: 'without unused Kubernetes client',
  setup: (bundler) => {
    const namespace = 'unused';
    bundler.onResolve({ filter: /^(?:\.\/gen\/index\.js|undici|js-yaml|openid-client)$/ }, ({ path, importer }) =>
      /@kubernetes[\\/]client-node[\\/]/.test(importer) ? { path, namespace } : undefined,
    );
    bundler.onLoad({ filter: /./, namespace }, () => ({ contents: 'module.exports = {}' }));
  },
};
