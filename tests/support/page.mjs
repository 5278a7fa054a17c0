// What the documentation shows, for suites that run it.

import { readFileSync } from "node:fs";

/** The file that a page of `docs/` shows under this name. */
export function shown(page, name) {
  const text = readFileSync(new URL(`../../docs/${page}`, import.meta.url), "utf8");
  const [, file] = text.match(new RegExp(`^\`\`\`\\w+ file=${name}\\n([^]*?)^\`\`\`$`, "m")) ?? [];
  if (file === undefined) throw new Error(`${page} shows no ${name}`);
  return file;
}
