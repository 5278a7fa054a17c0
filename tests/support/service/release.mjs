// What a team deploys on an instance: the application, and the way in which it is started.

import { installed } from "../installed.mjs";

/**
 * @typedef {object} Release
 * @property {keyof MODES} [mode]
 * @property {string[]} [command] The application's own command.
 * @property {string} [cwd] By default, the machine's temporary folder.
 * @property {NodeJS.ProcessEnv} [env] It overrides the service's variables, and `undefined` removes one.
 * @property {string[]} [flags] Further flags of `starling`.
 * @property {string} [starling] A result of `installed`. By default, the program and the packages under test.
 * @property {number} [port] The application receives it as `PORT`.
 * @property {string} [readyPath] The instance is ready when this path has a status below 500.
 * @property {boolean} [listed] Whether the cluster's DNS name lists the instance. By default, it lists those with a clustered mode.
 */

/**
 * The steps of a migration from stock servers with Redis to a cluster without it. `words` are the arguments of the
 * `starling` command that runs the application.
 * @satisfies {Record<string, { words?: string[], hasRedis?: boolean, isClustered?: boolean }>}
 */
export const MODES = {
  stock: { hasRedis: true },
  keep: { words: ["start"], hasRedis: true },
  cluster: { words: ["start"], hasRedis: true, isClustered: true },
  listen: { words: ["start", "--adapter", "listen"], hasRedis: true, isClustered: true },
  replace: { words: ["start", "--adapter", "replace"], hasRedis: true, isClustered: true },
  mesh: { words: ["start"], isClustered: true },
};

/** A request that opens a session. */
export const HANDSHAKE = "/socket.io/?EIO=4&transport=polling";

/** @type {string | undefined} */
let underTest;

/** Applies changes to a release, and fills in the defaults. @param {Release} base @param {Release} [changes] @returns {Release} */
export function merged(base, changes = {}) {
  const defaults = { mode: "mesh", flags: [], port: 8080, readyPath: HANDSHAKE };
  const release = { ...defaults, ...base, ...changes, env: { ...base.env, ...changes.env } };
  if (!Object.hasOwn(MODES, release.mode)) throw new Error(`${release.mode} is none of the modes ${Object.keys(MODES).join(", ")}`);
  return release;
}

/** The path of a release's `starling`. @param {Release} release */
export const programOf = ({ starling }) => starling ?? (underTest ??= installed());

/** The command that starts an instance. @param {Release} release @returns {string[]} */
export function commandOf(release) {
  const { words } = MODES[release.mode];
  return words ? [programOf(release), ...words, ...release.flags, "--", ...release.command] : release.command;
}

export const LANGUAGES = ["node", "python"];

/** The command for a script that exists in both languages. @param {string} language @param {string} stem its path without the extension */
export function script(language, stem) {
  if (!LANGUAGES.includes(language)) throw new Error(`${language} is none of the languages ${LANGUAGES.join(", ")}`);
  return language === "node" ? [process.execPath, `${stem}.mjs`] : [process.env.WORKER_PYTHON, "-B", `${stem}.py`];
}
