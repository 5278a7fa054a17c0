// A disk that takes its time: a node is started with a small library that waits before each sync.

import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { starling } from "./cluster.mjs";

/** What the engine and the node call when something is to be on the disk. */
const SOURCE = (ms, gate) => `
#define _GNU_SOURCE
#include <sys/syscall.h>
#include <sys/types.h>
#include <unistd.h>

static void wait_for_disk(void) {
  usleep(${ms} * 1000);
  while (access(${JSON.stringify(gate)}, F_OK) == 0) usleep(10000);
}

int fsync(int file) { wait_for_disk(); return syscall(SYS_fsync, file); }
int fdatasync(int file) { wait_for_disk(); return syscall(SYS_fdatasync, file); }
int sync_file_range(int file, off_t offset, off_t bytes, unsigned int flags) {
  wait_for_disk();
  return syscall(SYS_sync_file_range, file, offset, bytes, flags);
}
`;

/**
 * A program that runs the node so that each sync takes at least so long; it is there as long as this process.
 * No sync returns while the file `gate` exists.
 */
export function onSlowDisk(ms, gate = "") {
  const folder = mkdtempSync(join(tmpdir(), "starling-slow-"));
  process.once("exit", () => rmSync(folder, { recursive: true, force: true }));
  const [source, library, program] = ["disk.c", "disk.so", "starling-on-a-slow-disk"].map((name) => join(folder, name));
  writeFileSync(source, SOURCE(ms, gate));
  // The linker of Rust, so it is there.
  execFileSync("cc", ["-shared", "-fPIC", "-o", library, source]);
  writeFileSync(program, `#!/bin/sh\nLD_PRELOAD='${library}' exec '${starling()}' "$@"\n`, { mode: 0o755 });
  return program;
}
