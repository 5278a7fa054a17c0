// The documents of a trial with `workers.route_by`. `documents.py` is its counterpart.
//
// As a collaborative editor does, a worker loads a document for its first socket, edits it in memory, and saves it after the last.

import { existsSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";

/** How long the `disconnect` handler takes to save. */
const SAVE_MS = 150;
/** Every eighth edit waits this long, as for an upload. */
const SLOW_EDIT_MS = 400;

/** @type {(dir: string, key: number) => string} */
const fileOf = (dir, key) => join(dir, `document-${key}.json`);

/** @type {(dir: string, key: number) => string[]} */
export const savedEdits = (dir, key) => (existsSync(fileOf(dir, key)) ? JSON.parse(readFileSync(fileOf(dir, key), "utf8")) : []);

export class Documents {
  #dir;
  #write;
  /** @type {Map<number, {sockets: Set<object>, edits: string[]}>} */
  #open = new Map();

  /**
   * @param {string} dir the folder that all workers share
   * @param {(type: string, fields: object) => void} write appends to the journal
   */
  constructor(dir, write) {
    [this.#dir, this.#write] = [dir, write];
  }

  /**
   * Adds a socket to a document's editors until it disconnects, and returns the function that applies its edits.
   * @param {number} key
   * @param {import("socket.io").Socket} socket
   * @param {number | undefined} handover
   * @returns {(client: string, n: number) => Promise<void>}
   */
  enter(key, socket, handover) {
    if (!this.#open.has(key)) {
      this.#write("open", { key, handover });
      this.#open.set(key, { sockets: new Set(), edits: savedEdits(this.#dir, key) });
    }
    const document = this.#open.get(key);
    document.sockets.add(socket);
    socket.on("disconnect", async () => {
      await pause(SAVE_MS);
      if (!document.sockets.delete(socket) || document.sockets.size > 0) return;
      this.#save(key);
      this.#open.delete(key);
      this.#write("close", { key });
    });
    return async (client, n) => {
      if (n % 8 === 0) await pause(SLOW_EDIT_MS);
      document.edits.push(`${client}#${n}`);
    };
  }

  saveAll() {
    for (const key of this.#open.keys()) this.#save(key);
  }

  #save(key) {
    const draft = `${fileOf(this.#dir, key)}.${process.pid}`;
    writeFileSync(draft, JSON.stringify(this.#open.get(key).edits));
    renameSync(draft, fileOf(this.#dir, key));
  }
}
