// Files for a test, in a folder that is removed when the process exits.

import { randomUUID } from "node:crypto";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

export const folder = mkdtempSync(join(tmpdir(), "starling-scratch-"));
process.once("exit", () => rmSync(folder, { recursive: true, force: true }));

export const freshFolder = () => mkdtempSync(join(folder, "folder-"));

/** Writes a new file that only its owner can read, and returns its path. */
export function saved(content, name = randomUUID()) {
  const path = join(folder, name);
  writeFileSync(path, content, { mode: 0o600 });
  return path;
}
