// ESLint's recommended rules for the TypeScript of the worker and the examples, and every JavaScript file that exempt.txt
// does not list. Paths are relative to the repository's root, where `cargo xtask test --only eslint` runs.
import { readFileSync } from 'node:fs';
import js from '@eslint/js';
import globals from 'globals';
import typescript from 'typescript-eslint';

/** @type {string[]} */
const exempt = readFileSync(new URL('exempt.txt', import.meta.url), 'utf8')
  .split('\n')
  .filter((line) => line !== '' && !line.startsWith('#'));

/** Scripts that a browser loads. */
const pages = ['node/assets/**', 'loadtest/assets/**', 'examples/**/page.js'];
/** Node.js tests that also pass functions to a browser. */
const browserTests = ['tests/**/*browser*.mjs'];

/** @type {import('eslint').Linter.Config[]} */
export default [
  { ignores: ['**/target/', '**/dist/', '**/.venv/', '**/.next/', '**/next-env.d.ts', 'node/assets/uplot/', ...exempt] },
  js.configs.recommended,
  ...typescript.configs.recommended.map((config) => ({ ...config, files: ['worker/js/src/**/*.ts', 'node/assets/**/*.ts', 'examples/**/*.{ts,tsx}'] })),
  // Only `declare var` adds a member to `globalThis`.
  { files: ['**/*.d.ts'], rules: { 'no-var': 'off' } },
  { ignores: pages, languageOptions: { globals: globals.node } },
  { files: [...pages, ...browserTests], languageOptions: { globals: globals.browser } },
];
