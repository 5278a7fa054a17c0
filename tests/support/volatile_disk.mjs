// Disks that lose their unsynced messages in a power cut, and whose syncs can hang or fail.

import { execFileSync } from "node:child_process";
import { readdirSync, rmSync, statSync, truncateSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { freshFolder } from "./scratch.mjs";

/** The disks of all nodes that are started with `environment`. */
export class VolatileDisks {
  #control = freshFolder();
  environment = { DISK_CONTROL: this.#control, LD_PRELOAD: join(this.#control, "disk.so") };

  constructor() {
    const source = fileURLToPath(new URL("volatile_disk.c", import.meta.url));
    execFileSync("cc", ["-shared", "-fPIC", "-o", this.environment.LD_PRELOAD, source]);
  }

  /** Makes syncs "hang" or "fail" until `repair`. */
  set(fault) {
    writeFileSync(join(this.#control, fault), "");
  }

  repair() {
    for (const fault of ["hang", "fail"]) rmSync(join(this.#control, fault), { force: true });
  }

  /** Kills all nodes, and cuts each segment file back to its synced length. */
  async cutPower({ nodes, folder }) {
    await Promise.all(nodes.map((node) => node.stop("SIGKILL")));
    for (const segments of nodes.map(({ name }) => join(folder, name, "history", "segments"))) {
      for (const file of readdirSync(segments).map((name) => join(segments, name))) {
        const { ino, size } = statSync(file);
        const synced = statSync(join(this.#control, `${ino}`), { throwIfNoEntry: false })?.size ?? 0;
        truncateSync(file, Math.min(size, synced));
      }
    }
    this.repair();
  }
}
