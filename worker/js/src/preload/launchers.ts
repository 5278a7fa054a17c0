// Keeps the preload in NODE_OPTIONS when a package manager starts the application and replaces that variable.

import { adjustSpawns, type SpawnOptions } from "../hosts/node.js";

/** The supervisor's own part of NODE_OPTIONS, with a space at its end. */
const PRELOAD = "STARLING_RUN_PRELOAD";
const SHELL = /(^|\/)(a|ba|da|z)?sh$/;
/** A quoted or escaped part of a script, or else the start of an assignment to NODE_OPTIONS. */
const ASSIGNMENT = /'[^']*'|"(?:\\.|[^"\\])*"|\\.|(?<=^|[\s;&|(])(NODE_OPTIONS=)/gs;

/** Keeps the preload in the NODE_OPTIONS of each child that may be the application, despite `.npmrc` or a start script. */
export function keepPreload(): void {
  adjustSpawns(withPreload);
}

function withPreload(options: SpawnOptions): SpawnOptions {
  const { file, args = [], envPairs = [] } = options;
  const valueOf = (name: string) => envPairs.find((pair) => pair.startsWith(`${name}=`))?.slice(name.length + 1);
  const [preload, given = ""] = [valueOf(PRELOAD), valueOf("NODE_OPTIONS")];
  if (!preload || !valueOf("STARLING_RUN")) return options;
  const others = envPairs.filter((pair) => !pair.startsWith("NODE_OPTIONS="));
  const script = SHELL.test(file) && args[1] === "-c" ? (args[2] === "--" ? 3 : 2) : -1;
  const extend = (text: string, assignment?: string) => (assignment ? `${assignment}"$${PRELOAD}"` : text);
  return {
    ...options,
    args: args.map((arg, index) => (index === script ? arg.replace(ASSIGNMENT, extend) : arg)),
    envPairs: [...others, `NODE_OPTIONS=${given.includes(preload.trim()) ? "" : preload}${given}`],
  };
}
