// A database for boardgame.io in a folder. Its own `FlatFile` leaves a partial file when its process is killed.

import { existsSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import internal from "boardgame.io/dist/cjs/internal.js";

export class Store extends internal.Sync {
  #folder;

  /** @param {string} folder */
  constructor(folder) {
    super();
    this.#folder = folder;
  }

  #path(match, part) {
    return join(this.#folder, `${encodeURIComponent(match)}.${part}.json`);
  }

  #read(match, part) {
    const path = this.#path(match, part);
    return existsSync(path) ? JSON.parse(readFileSync(path, "utf8")) : undefined;
  }

  #write(match, part, value) {
    const draft = this.#path(match, process.pid);
    writeFileSync(draft, JSON.stringify(value));
    renameSync(draft, this.#path(match, part));
  }

  createMatch(match, { initialState, metadata }) {
    this.#write(match, "initialState", initialState);
    this.setState(match, initialState);
    this.setMetadata(match, metadata);
  }

  setState(match, state) {
    this.#write(match, "state", state);
  }

  setMetadata(match, metadata) {
    this.#write(match, "metadata", metadata);
  }

  fetch(match) {
    const parts = ["state", "metadata", "initialState"].map((part) => [part, this.#read(match, part)]);
    return { ...Object.fromEntries(parts), log: [] };
  }
}
