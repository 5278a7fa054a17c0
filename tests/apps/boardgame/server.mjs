// A boardgame.io server with its lobby. package.json overrides its socket.io 3 with version 4.

import boardgame from "boardgame.io/dist/cjs/server.js";
import { game } from "./game.mjs";
import { Store } from "./store.mjs";

const worker = process.env.WORKER_OPTIONS ? await import("../worker.mjs") : undefined;

const server = boardgame.Server({ games: [game], db: new Store(process.env.DATA), origins: [] });
await worker?.start(server.app._io);
await server.run({ port: { port: Number(process.env.PORT), host: "127.0.0.1" } });
