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

/** A leading underscore, except in the marker for a binary argument, which is part of Socket.IO's wire format. */
const PRIVATE = '/^_(?!placeholder$)[a-zA-Z]/';
/** The worker's usual names for objects of socket.io and Node.js. */
const HOST_OBJECT = '/^(io|namespace|socket|adapter|engine|server|request|emitter|http|cluster|process)$/';
/** The ways to reach a member that the declared types hide. The worker's own stand-ins need a cast through `unknown`. */
const privateMembers = [
  `MemberExpression[computed=false][property.name=${PRIVATE}]`,
  `:matches(Property, PropertyDefinition, TSPropertySignature, TSMethodSignature)[key.name=${PRIVATE}]`,
  `MethodDefinition[override=false][key.name=${PRIVATE}]`,
  `Literal[value=${PRIVATE}]`,
  'MemberExpression[computed=true][property.value=/^[a-zA-Z]+$/]',
  `TSAsExpression[expression.name=${HOST_OBJECT}] TSTypeLiteral`,
  'TSAsExpression[expression.type="TSAsExpression"]:not([typeAnnotation.typeName.name=/^(Connection|EngineRequest|Socket)$/])',
].map((selector) => ({ selector, message: 'Use and check private members of socket.io and Node.js only in worker/js/src/hosts.' }));

/** @type {import('eslint').Linter.Config[]} */
export default [
  { ignores: ['**/target/', '**/dist/', '**/.venv/', '**/.next/', '**/next-env.d.ts', 'node/assets/uplot/', ...exempt] },
  js.configs.recommended,
  ...typescript.configs.recommended.map((config) => ({ ...config, files: ['worker/js/src/**/*.ts', 'node/assets/**/*.ts', 'examples/**/*.{ts,tsx}'] })),
  {
    files: ['worker/js/src/**/*.ts'],
    ignores: ['worker/js/src/hosts/**'],
    rules: { 'no-restricted-syntax': ['error', ...privateMembers], '@typescript-eslint/ban-ts-comment': ['error', { 'ts-expect-error': true }] },
  },
  // Only `declare var` adds a member to `globalThis`.
  { files: ['**/*.d.ts'], rules: { 'no-var': 'off' } },
  { ignores: pages, languageOptions: { globals: globals.node } },
  { files: [...pages, ...browserTests], languageOptions: { globals: globals.browser } },
];
