// Labelled messages that a test can find in a node's files, and the reads that show what is left of them.

import assert from "node:assert/strict";
import * as fs from "node:fs";
import { join } from "node:path";
import { page } from "./api.mjs";
import { until } from "./wait.mjs";

export const label = (room, n) => `<${room}#${n}>`;
export const dataDir = (node) => node.flags[node.flags.indexOf("--data-dir") + 1];

/** Waits until each open slot has a replica in sync, and every node has written message `n` of the room. */
export async function replicated(nodes, room, n) {
  const isDone = async () => {
    const { members } = await nodes[0].cluster();
    const sum = (role) => members.reduce((count, { open }) => count + (open?.[role] ?? 0), 0);
    const isInSync = sum("owned") > 0 && sum("owned") === sum("replica") && sum("single_copy") === 0;
    return isInSync && nodes.every((node) => filesWith(node, label(room, n)).length > 0);
  };
  await until(isDone, 60_000, () => `two copies of ${room}`);
}

/** Publishes the messages 0 to `count - 1`. By default they are too large for a room's memory, so reads use the store. */
export async function fill(node, room, count, { bytes = 70_000, namespace = "/" } = {}) {
  for (let n = 0; n < count; n += 1) {
    const args = [n, label(room, n).padEnd(bytes, ".")];
    const reply = await node.ask("/api/publish", JSON.stringify({ namespace, room, event: "m", args }));
    assert.equal(reply.status, 200, await reply.text());
  }
}

/** Pages back through a room. Returns the numbers, oldest first, and whether a page reported a gap. */
export async function history(node, room) {
  const all = { numbers: [], gap: false };
  for (let from = ""; ; ) {
    const { items, gap, complete, epoch } = await page(node, room, `limit=100&reverse=true${from}`);
    all.numbers.unshift(...items.map((item) => item.args[0]).reverse());
    all.gap ||= gap === true;
    if (complete) return all;
    from = `&since=${items.at(-1).offset}&epoch=${epoch}`;
  }
}

/** The files of a node that contain `text`. */
export function filesWith(node, text) {
  const folder = join(dataDir(node), "history", "segments");
  const contains = (file) => {
    try {
      return fs.readFileSync(file).includes(text);
    } catch (error) {
      if (error.code === "ENOENT") return false;
      throw error;
    }
  };
  return fs.readdirSync(folder).map((name) => join(folder, name)).filter(contains);
}

/** Changes one byte of a message in the files of a node, as soon as the node has written it. */
export async function damage(node, room, n) {
  const text = label(room, n);
  await until(() => filesWith(node, text).length > 0, 20_000, () => `${text} in the files of ${node.name}`);
  for (const file of filesWith(node, text)) {
    const [bytes, handle] = [fs.readFileSync(file), fs.openSync(file, "r+")];
    for (let at = bytes.indexOf(text); at >= 0; at = bytes.indexOf(text, at + 1)) fs.writeSync(handle, "=", at);
    fs.closeSync(handle);
  }
}
