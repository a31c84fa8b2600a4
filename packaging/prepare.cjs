// npm runs this before packing, which includes installing from the repository. It normally installs the build
// dependencies first, but not with `--global`. This script then installs them itself, in a separate folder because npm
// is using this one.
const { spawnSync } = require('node:child_process');
const { cpSync, existsSync, mkdtempSync, readdirSync, realpathSync, rmSync, unlinkSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { basename, join, sep } = require('node:path');

const root = join(__dirname, '..');

function run(program, argv, options) {
  // On Windows, npm is a script and needs a shell.
  const shell = process.platform === 'win32' && program === 'npm';
  const { status, error } = spawnSync(program, argv, { stdio: 'inherit', shell, ...options });
  if (error) throw error;
  if (status !== 0) throw new Error(`${program} ${argv.join(' ')} ended with exit code ${status}`);
}

function build(folder) {
  run(process.execPath, [join(folder, 'packaging', 'npm-command.cjs'), '--run', 'build.ts'], { cwd: folder });
}

function buildElsewhere() {
  const folder = mkdtempSync(join(tmpdir(), 'kubectl-etcd-build-'));
  try {
    cpSync(root, folder, { recursive: true, filter: (path) => !['node_modules', '.git'].includes(basename(path)) });
    // The settings of the running npm install must not apply to this one.
    const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !/^npm_/i.test(name)));
    const cache = process.env.npm_config_cache === undefined ? [] : ['--cache', process.env.npm_config_cache];
    run('npm', ['ci', '--ignore-scripts', '--no-audit', '--no-fund', '--prefer-offline', ...cache], {
      cwd: folder,
      env,
    });
    build(folder);
    cpSync(join(folder, 'dist'), join(root, 'dist'), { recursive: true });
    for (const name of readdirSync(join(folder, 'node_modules')).filter((each) =>
      /^node-(bin-)?(linux|darwin|win)-/.test(each),
    ))
      cpSync(join(folder, 'node_modules', name), join(root, 'node_modules', name), { recursive: true });
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

/**
 * With `--global`, npm has replaced the package's install directory with a link to this folder, a temporary clone in its cache. The package would vanish
 * when the clone is deleted, so put a real directory back, with the Node.js that npm had already unpacked there.
 */
function replaceLink() {
  const {
    npm_config_global: isGlobal,
    npm_config_global_prefix: prefix = '',
    npm_config_cache: cache = '',
  } = process.env;
  const link = join(prefix, process.platform === 'win32' ? '' : 'lib', 'node_modules', 'kubectl-etcd');
  if (isGlobal !== 'true' || !existsSync(link) || realpathSync(link) !== realpathSync(root)) return;
  if (!realpathSync(root).startsWith(realpathSync(cache) + sep)) return;
  unlinkSync(link);
  cpSync(join(root, 'node_modules'), join(link, 'node_modules'), { recursive: true });
}

if (existsSync(join(root, 'node_modules', 'esbuild'))) build(root);
// npm runs this script twice.
else if (!existsSync(join(root, 'dist', 'program'))) buildElsewhere();
else replaceLink();
