// The program under test beside the tree's worker packages, laid out as `cargo xtask install` does.

import { copyFileSync, mkdirSync, symlinkSync } from "node:fs";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";
import { starling } from "./cluster.mjs";
import { freshFolder } from "./scratch.mjs";

const PACKAGES = {
  "node_modules/starling-worker": "js",
  "python/starling_worker": "python/src/starling_worker",
  "python/sitecustomize.py": "python/sitecustomize.py",
};

const TREE = fileURLToPath(new URL("../..", import.meta.url));

/**
 * Installs into a new folder, and returns the path of the program.
 * @param {{ program?: string, tree?: string }} [build] another binary, or the worker packages of another checkout
 */
export function installed({ program = starling(), tree = TREE } = {}) {
  const prefix = freshFolder();
  const place = (path) => {
    mkdirSync(dirname(join(prefix, path)), { recursive: true });
    return join(prefix, path);
  };
  for (const [path, source] of Object.entries(PACKAGES)) {
    symlinkSync(join(tree, "worker", source), place(`lib/starling/${path}`));
  }
  const copy = place("bin/starling");
  copyFileSync(program, copy);
  return copy;
}
