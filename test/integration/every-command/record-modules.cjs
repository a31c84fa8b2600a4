// Preloaded into the built programs: appends the name of every module that they load to the file in LOADED_MODULES.
const { appendFileSync } = require('node:fs');
const { registerHooks } = require('node:module');
const path = require('node:path');

registerHooks({
  load(url, context, next) {
    if (url.endsWith('.mjs')) appendFileSync(process.env.LOADED_MODULES, `${path.basename(url)}\n`);
    return next(url, context);
  },
});
