// Keeps the variables of the application's environment files from being lost silently.
//
// A loader such as dotenv skips the variables that are set already, and the supervisor sets NODE_OPTIONS and
// PYTHONPATH.

import { readFileSync, statSync } from "node:fs";
import { basename } from "node:path";

/** Matches the programs that load an environment file, and then start the application with `spawn`. */
const LOADERS = /^(dotenvx?|env-cmd|nf)\b/;
const FLAG = /^--env-file(?:-if-exists)?(?:=(.*))?$/s;
/** A PYTHONPATH that has only the supervisor's folder. */
const OWN_PATH = /^[^:]*\/lib\/starling\/python$/;

/**
 * Handles PYTHONPATH and NODE_OPTIONS in an `--env-file`, which Node.js ignores because the supervisor has already set
 * them. The file's PYTHONPATH is appended to the supervisor's. Its NODE_OPTIONS end the process with an error, because
 * it is too late to apply them.
 */
export function honourEnvFiles(env: NodeJS.ProcessEnv): void {
  const hasOnlyPreload = env.NODE_OPTIONS !== undefined && env.NODE_OPTIONS.trim() === env.STARLING_RUN_PRELOAD?.trim();
  const [options, path] = [find("NODE_OPTIONS"), find("PYTHONPATH")];
  if (hasOnlyPreload && options) {
    console.error(
      `error: NODE_OPTIONS in ${options.file} would have no effect, because Starling also sets that variable: pass ` +
        "those options to node, or set the variable in the environment of the starling command",
    );
    process.exit(1);
  }
  if (path && OWN_PATH.test(env.PYTHONPATH ?? "")) env.PYTHONPATH += `:${path.value}`;
  // Unset NODE_OPTIONS so that a loader such as dotenv applies its file's value. `keepPreload` then adds this package's
  // preload script to that value, for the application that the loader starts.
  if (hasOnlyPreload && LOADERS.test(basename(process.argv[1] ?? ""))) delete env.NODE_OPTIONS;
}

/** The names of the `STARLING_` variables that the application has loaded itself, as from a `.env` file. */
export function loadedVariables(env: NodeJS.ProcessEnv): string[] {
  const given = env.STARLING_RUN_VARIABLES?.split(",");
  return given ? Object.keys(env).filter((name) => /^STARLING_(?!RUN)/i.test(name) && env[name] && !given.includes(name)) : [];
}

/** The last value that the files of `--env-file` give to a variable, unless that is empty. */
function find(name: string): { file: string; value: string } | undefined {
  const { execArgv } = process;
  const files = execArgv.flatMap((word, at) => (FLAG.test(word) ? (FLAG.exec(word)![1] ?? execArgv[at + 1] ?? []) : []));
  const pattern = new RegExp(`^[ \\t]*(?:export +)?${name}[ \\t]*=[ \\t]*(?:(["'\`])([^]*?)\\1|([^#\\r\\n]*))`, "gm");
  const valuesIn = (file: string) => [...read(file).matchAll(pattern)].map((it) => (it[2] ?? it[3]!).trim());
  const last = files.flatMap((file) => valuesIn(file).map((value) => ({ file, value }))).pop();
  return last?.value ? last : undefined;
}

function read(file: string): string {
  try {
    // Read only regular files. A secret manager may supply a pipe instead, which Node.js has already read to its end.
    return statSync(file).isFile() ? readFileSync(file, "utf8") : "";
  } catch {
    // The file is optional, or the process has no permission to read it.
    return "";
  }
}
