// The real applications of the benchmark, and the edits with which a team runs each of them as several instances.

import assert from "node:assert/strict";
import { cpSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { basename, join } from "node:path";
import { fileURLToPath } from "node:url";
import { freshFolder } from "../../tests/support/scratch.mjs";

/**
 * @typedef {object} Application
 * @property {string} title
 * @property {string} folder It holds the application and its `journey.toml`.
 * @property {string} packages The folder that holds its `node_modules`.
 * @property {string[]} command
 * @property {{file: string, from: string, to: string}} edit In `to`, `$&` is the replaced text.
 * @property {number} sparse The users of a load at which the servers sleep between two messages.
 * @property {number} busy The users that keep about half of the stock servers' core busy.
 * @property {number} warmUp The messages for each process before a measurement. Node.js optimizes code only after many calls.
 */

/** The absolute path of a file in the repository. @type {(path: string) => string} */
export const pathOf = (path) => fileURLToPath(new URL(`../../${path}`, import.meta.url));

const REDIS = `(await import("${new URL("redis.mjs", import.meta.url)}"))`;

/** @type {Record<string, Application>} */
export const APPLICATIONS = {
  nest: {
    title: "NestJS",
    sparse: 100,
    busy: 1200,
    warmUp: 2000,
    folder: "tests/apps/nest",
    packages: "tests/apps",
    command: [process.execPath, "server.mjs"],
    edit: { file: "server.mjs", from: 'namespace: "chat"', to: `$&, ...(await ${REDIS}.adapterOptions())` },
  },
  flask: {
    title: "Flask-SocketIO",
    sparse: 40,
    busy: 220,
    warmUp: 100,
    folder: "tests/apps/flask",
    packages: "tests/apps",
    // With threads, each WebSocket of a stock server would take one of them.
    command: [process.env.WORKER_PYTHON, "-m", "gunicorn", "--worker-class=gevent", "--worker-connections=10000", "--bind=0.0.0.0:3000", "app:app"],
    edit: { file: "app.py", from: "SocketIO(app", to: '$&, async_mode="gevent", message_queue=os.environ.get("ADAPTER_URL")' },
  },
  express: {
    title: "Express",
    sparse: 30,
    busy: 130,
    warmUp: 2000,
    folder: "examples/express-sessions",
    packages: "tests/examples",
    command: [process.execPath, "server.js"],
    edit: { file: "server.js", from: "new Server(server", to: `$&, await ${REDIS}.adapterOptions()` },
  },
  feathers: {
    title: "Feathers",
    sparse: 30,
    busy: 80,
    warmUp: 2000,
    folder: "tests/apps/feathers",
    packages: "tests/apps",
    command: [process.execPath, "server.mjs"],
    edit: { file: "server.mjs", from: "await app.listen(", to: `await ${REDIS}.shareCreated(app.service("messages"));\n$&` },
  },
  boardgame: {
    title: "boardgame.io",
    sparse: 80,
    busy: 240,
    // Each message follows two other events.
    warmUp: 700,
    folder: "tests/apps/boardgame",
    packages: "tests/apps",
    command: [process.execPath, "server.mjs"],
    edit: { file: "server.mjs", from: "games: [game]", to: `$&, transport: new boardgame.SocketIO({ pubSub: await ${REDIS}.matchChannels() })` },
  },
};

/**
 * Makes an edited copy that listens on its machine's address, and returns its folder.
 * @param {Application} application
 */
export function copyOf({ folder, packages, edit: { file, from, to } }) {
  const copy = freshFolder();
  cpSync(pathOf(folder), copy, { recursive: true, filter: (path) => basename(path) !== "node_modules" });
  symlinkSync(pathOf(`${packages}/node_modules`), join(copy, "node_modules"));
  const source = readFileSync(join(copy, file), "utf8");
  assert.ok(source.includes(from), `${folder}/${file} no longer contains ${from}`);
  writeFileSync(join(copy, file), source.replace(from, to).replace('"127.0.0.1"', '"0.0.0.0"'));
  return copy;
}
