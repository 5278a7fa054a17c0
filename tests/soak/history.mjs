// Checks that the cluster's history, or a backup of it, has each message of the history rooms once.

import { readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { items } from "../support/api.mjs";
import { backup } from "../support/backup.mjs";
import { indexBy, isHistory, labelOf } from "../chaos/workers/check/record.mjs";
import { now } from "../chaos/workers/clock.mjs";

/** A room keeps 1,000 messages, and gets at most two a second. */
const RETAINED_MS = 300_000;

/** @typedef {{about: string, from: number, to: number, messages: {room: string, args: unknown[]}[]}} Copy */

/** @returns {Promise<Copy>} */
export async function readHistory(node, groups) {
  const [from, messages] = [now(), []];
  for (let group = 0; group < groups; group += 1) {
    const room = `chat:${group}`;
    messages.push(...(await items(node, room)).map(({ args }) => ({ room, args })));
  }
  return { about: "history", from, to: now(), messages };
}

/** @returns {Promise<Copy>} */
export async function readBackup(node, dir) {
  const [from, file] = [now(), join(dir, "backup.jsonl")];
  await backup(node, file);
  const messages = readFileSync(file, "utf8").trimEnd().split("\n").map((line) => JSON.parse(line)).filter(({ args }) => args);
  rmSync(file);
  return { about: "backup", from, to: now(), messages };
}

/**
 * @param {object} record an indexed record
 * @param {Copy} copy
 */
export function* stored(record, { about, from, to, messages }) {
  const copiesOf = indexBy(messages, ({ room, args: [source, n] }) => `${room} ${labelOf({ source, n })}`);
  for (const emit of record.entries("emit").filter(isHistory)) {
    const { length } = copiesOf(`${emit.to} ${labelOf(emit)}`);
    const violation = (kind) => ({ kind, about, at: emit.at, text: `${labelOf(emit)} of ${emit.to} was there ${length} times at ${record.time(from)}` });
    if (length > 1) yield violation("stored-twice");
    if (length > 0 || emit.unconfirmed || emit.at < to - RETAINED_MS || emit.at > from - record.inFlight) continue;
    // A killed worker loses its unsent output.
    if (emit.api || !record.isHit(emit.source, ["kill"], emit.at)) yield violation("not-stored");
  }
}
