// A scripted node, for what a real one cannot be made to do at a chosen moment.

import { createServer } from "node:http";
import { Server } from "socket.io";
import { listen } from "../ports.mjs";
import { useStarling } from "../../../worker/js/dist/index.js";
import { Splitter } from "../../../worker/js/dist/wire/reader.js";
import { Writer } from "../../../worker/js/dist/wire/writer.js";

const [HELLO, SYNC] = [65, 82];
const REPLAY = { events: [], rooms: [], retain: [] };
const SETTINGS = { path: "/socket.io/", max_payload: 1e6, allow_eio3: false, parser: "default", history: ["chat"], ping_interval_ms: 25_000, ping_timeout_ms: 20_000, ping_ms: 250, replay: REPLAY, values: true };
const w = new Writer();

/** Links a worker to a node that replies to HELLO and SYNC. `script(kind, reader, socket)` gets all but SYNC. */
export async function scripted(t, script = () => {}, options = {}) {
  const links = [];
  const headers = ["Connection: Upgrade", "Upgrade: starling-worker/1", "Starling-Node: 1", "Starling-Revision: 7"];
  const server = createServer().on("upgrade", (_request, socket) => {
    const splitter = new Splitter();
    links.push(socket);
    socket.write(`HTTP/1.1 101 Switching Protocols\r\n${headers.join("\r\n")}\r\n\r\n`);
    socket.on("error", () => {}).on("end", () => socket.end());
    socket.on("data", (chunk) => {
      splitter.push(chunk);
      for (let reader; (reader = splitter.next());) {
        const kind = reader.u8();
        if (kind === SYNC) socket.write(w.begin(13).u32(reader.u32()).json({}).finish());
        else if (kind !== HELLO) script(kind, reader, socket);
        else {
          socket.write(w.begin(1).json({ node: 1, name: "mock", settings: SETTINGS }).finish());
          socket.write(w.begin(2).json({ nodes: [], workers: [], own: [], guarded: false, draining: false }).finish());
          script(kind, reader, socket);
        }
      }
    });
  });
  const [io, warnings] = [new Server(), []];
  const url = await listen(server);
  const starling = await useStarling(io, { url, onWarning: (warning) => warnings.push(warning), ...options });
  t.after(async () => {
    // The script ends no connections, for which the worker would wait.
    server.close();
    for (const link of links) link.destroy();
    await starling.close({ window: 0 });
  });
  return { io, starling, links, warnings };
}
