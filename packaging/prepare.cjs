// npm runs this before packing, which includes installing from the repository. It normally installs the build
// dependencies first, but not with `--global`. This script then installs them itself, in a separate folder because npm
// is using this one.
//
// The cause is a bug in npm: it prepares a clone with a nested `npm install`, which inherits `--global`. That install
// replaces the package's destination folder, where the outer npm would be unpacking Node.js at the same time. If the
// unpacking fails, npm silently drops the optional package. So package.json must keep an entry in `bundleDependencies`,
// no matter which: npm finishes a package that has one before it unpacks any of its dependencies.
const { execFileSync, execSync } = require('node:child_process');
const { cpSync, existsSync, mkdtempSync, realpathSync, rmSync, unlinkSync } = require('node:fs');
const { tmpdir } = require('node:os');
const path = require('node:path');
const { bundleDependencies } = require('../package.json');
const { installedNodes } = require('./platforms.cjs');

const root = path.join(__dirname, '..');
const downloadSetting = /^npm_config_(cache|registry|(user|global)config|(https_|no)?proxy|ca(file)?|offline|\/\/.*)$/i;

function build(folder) {
  execFileSync(process.execPath, ['packaging/npm-command.cjs', '--run', 'build.ts'], { cwd: folder, stdio: 'inherit' });
}

function buildElsewhere() {
  const folder = mkdtempSync(path.join(tmpdir(), 'kubectl-etcd-build-'));
  try {
    cpSync(root, folder, {
      recursive: true,
      filter: (file) => !['node_modules', '.git'].includes(path.basename(file)),
    });
    // Of the running npm's settings, only those for downloads may apply here.
    const env = Object.fromEntries(
      Object.entries(process.env).filter(([name]) => !/^npm_/i.test(name) || downloadSetting.test(name)),
    );
    execSync('npm ci --include=dev --include=optional --ignore-scripts --no-audit --no-fund --prefer-offline', {
      cwd: folder,
      env,
      stdio: 'inherit',
    });
    build(folder);
    cpSync(path.join(folder, 'dist'), path.join(root, 'dist'), { recursive: true });
    const nodes = installedNodes(path.join(folder, 'node_modules')).map(({ node }) => node);
    for (const name of new Set([...bundleDependencies, ...nodes])) {
      cpSync(path.join(folder, 'node_modules', name), path.join(root, 'node_modules', name), { recursive: true });
    }
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

/**
 * With `--global`, npm has replaced the package's install directory with a link to this folder, a temporary clone in its cache. The package would vanish
 * when the clone is deleted, so put a real directory back. It needs Node.js: in an upgrade, npm counts on the old copy, which the nested install deleted.
 */
function replaceLink() {
  const {
    npm_config_global: isGlobal,
    npm_config_global_prefix: prefix = '',
    npm_config_cache: cache = '',
  } = process.env;
  const link = path.join(prefix, process.platform === 'win32' ? '' : 'lib', 'node_modules', 'kubectl-etcd');
  if (isGlobal !== 'true' || !existsSync(link) || realpathSync(link) !== realpathSync(root)) return;
  if (!realpathSync(root).startsWith(realpathSync(cache) + path.sep)) return;
  unlinkSync(link);
  cpSync(path.join(root, 'node_modules'), path.join(link, 'node_modules'), { recursive: true });
}

if (existsSync(path.join(root, 'node_modules', 'esbuild'))) build(root);
// npm runs this script twice.
else if (!existsSync(path.join(root, 'dist', 'program'))) buildElsewhere();
else replaceLink();
