// Prints the listing of the Node package in a directory. It reads the source, and needs no build.
//
//   node list.mjs DIRECTORY

import { readFileSync } from 'node:fs';
import { resolve } from 'node:path';
import ts from '../../../node/node_modules/typescript/lib/typescript.js';
import { Declarations } from './declarations.mjs';

/** @typedef {string | { [condition: string]: Target }} Target */

const CONFIGURATIONS = ['tsconfig.json', 'tsconfig.browser.json'];
/** With these, a copy of the package needs no installation of its own. */
const TYPE_ROOTS = [resolve(import.meta.dirname, '../../../node/node_modules/@types')];

/**
 * What lists each source file of a configuration, by the files that the build makes of it.
 *
 * @param {string} path
 * @returns {Map<string, (name: string) => Iterable<string>>}
 */
function listersOf(path) {
  const configuration = ts.getParsedCommandLineOfConfigFile(path, { typeRoots: TYPE_ROOTS }, { ...ts.sys, onUnRecoverableConfigFileDiagnostic: fail });
  if (!configuration) throw new Error(`cannot read ${path}`);
  const declarations = new Declarations(ts.createProgram(configuration.fileNames, configuration.options));

  const listers = new Map();
  for (const source of configuration.fileNames) {
    for (const output of ts.getOutputFileNames(configuration, source, false)) {
      // The build removes this suffix.
      listers.set(resolve(output.replace('.browser.', '.')), (/** @type {string} */ name) => declarations.ofModule(name, source));
    }
  }
  return listers;
}

/**
 * @param {ts.Diagnostic} diagnostic
 * @returns {never}
 */
function fail({ messageText }) {
  throw new Error(ts.flattenDiagnosticMessageText(messageText, '\n'));
}

/**
 * @param {string} directory
 * @returns {Generator<string>}
 */
function* lines(directory) {
  /** @type {{ name: string, exports: Record<string, Target> }} */
  const manifest = JSON.parse(readFileSync(resolve(directory, 'package.json'), 'utf8'));
  const listers = new Map(CONFIGURATIONS.flatMap((name) => [...listersOf(resolve(directory, name))]));

  for (const [subpath, target] of Object.entries(manifest.exports)) {
    const name = manifest.name + subpath.slice(1);
    yield `${name} entry`;
    if (typeof target === 'string') continue;
    for (const condition of Object.keys(target)) yield `${name} has the condition ${condition}`;

    const lister = typeof target.types === 'string' && listers.get(resolve(directory, target.types));
    if (!lister) throw new Error(`none of ${CONFIGURATIONS.join(' and ')} builds the types of ${name}`);
    yield* lister(name);
  }
}

console.log([...new Set(lines(process.argv[2]))].join('\n'));
