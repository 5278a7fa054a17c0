// Binds the worker's engine to a server, and retires the stock engine, whether it is attached earlier or later.

import type { IncomingMessage, ServerResponse } from "node:http";
import type { Duplex } from "node:stream";
import type { Server } from "socket.io";
import { type Report, StarlingError } from "../errors.js";
import type { WorkerOptions } from "../hosting.js";
import { requireMembers } from "../hosts/members.js";
import { isEngineIo, missingInEngine, QUERY, type StockEngine } from "../hosts/socket_io.js";
import type { Engine } from "./engine.js";
import { allows, decide, refuseUpgrade, respond } from "./handshake.js";
import { skippedGuard } from "./listeners.js";
import { checkOrigin } from "./origins.js";
import { Replayer } from "./replay.js";
import { withQuery } from "./request.js";
import { StockEngines } from "./stock_engines.js";

type BindOptions = WorkerOptions & { report: Report };

const DIRECT = "This application runs behind Starling: clients must connect to a node's client port";

/**
 * Throws if the application has a check that the handshakes from a node would bypass. If `requireGuards` is false, only
 * warns.
 */
export function checkGuards(io: Server, stock: unknown, { requireGuards = true, report }: BindOptions): void {
  const guard = io.httpServer ? skippedGuard(io.httpServer) : stock && "the HTTP server in front of io.bind(engine)";
  if (!guard) return;
  const remedy = "check them in io.use, and set requireGuards to false";
  const error = new StarlingError("guard_skipped", `${guard} cannot check the clients of a node: ${remedy}`);
  if (requireGuards) throw error;
  report(error);
}

/** Throws for an engine that is not one of Engine.IO, such as Bun's, whose options and hooks have other meanings. */
export function checkEngine(engine: unknown): void {
  if (!engine) return;
  if (isEngineIo(engine)) return requireMembers(missingInEngine(engine));
  const remedy = "remove io.bind(engine), and pass the engine's options, such as allowRequest, to new Server";
  throw new StarlingError("unsupported", `Starling replaces the server's engine: ${remedy}`);
}

/** Calls `reconfigured` when a later `io.attach` has brought new options. */
export function bindEngine(io: Server, engine: Engine, options: BindOptions, reconfigured: () => void): void {
  const { hosting, isSupervised = false, requireGuards = true, report } = options;
  const server = () => hosting?.server ?? io.httpServer;
  const replayer = new Replayer(engine, { server, isStrict: requireGuards, isSupervised, report });
  engine.guard({
    peerOf: ({ address, peer = address, isRelayed }) => (hosting && !isRelayed ? hosting.peerOf(peer) : address),
    hasGuards: () => replayer.hasGuards(),
    run: (connection, handshake) => replayer.run(connection, handshake),
    review: (verdict, handshake) => (isSupervised ? checkOrigin(engine.opts, verdict, handshake) : verdict),
  });
  const stockEngines = new StockEngines(engine, hosting, report);
  if (io.engine) stockEngines.add(io.engine as StockEngine, io.httpServer);
  io.bind(engine as never);
  io.bind = (stock: unknown) => {
    checkEngine(stock);
    checkGuards(io, stock, options);
    stockEngines.add(stock as StockEngine, io.httpServer);
    reconfigured();
    return io;
  };
  const unsupported = (call: string) => () => {
    throw new StarlingError("unsupported", `remove ${call}. ${DIRECT}`);
  };
  io.attachApp = unsupported("io.attachApp");
  // A node can leave the refusal of a transport to the application, and then forwards the request as a page.
  const hasRefusedTransport = (request: IncomingMessage) =>
    isSupervised && !allows(engine.opts, withQuery(request)[QUERY].transport);
  // Direct clients would miss all broadcasts, so they are relayed to the node, or else refused.
  Object.assign(engine, {
    attach: hosting ? stockEngines.attach.bind(stockEngines) : unsupported("io.engine.attach"),
    handleRequest(request: IncomingMessage, response: ServerResponse) {
      if (replayer.receive(request, response)) return;
      if ((request.method !== "GET" && request.method !== "POST") || hasRefusedTransport(request))
        return void decide(engine, withQuery(request), false).then((verdict) => respond(response, verdict));
      if (hosting?.relay([request, response])) return;
      reportDirect(report);
      response.writeHead(403).end(DIRECT);
    },
    handleUpgrade(request: IncomingMessage, socket: Duplex, head?: Buffer) {
      if (replayer.receive(request, socket)) return;
      if (hasRefusedTransport(request)) {
        socket.on("error", () => socket.destroy());
        return void decide(engine, withQuery(request), true).then((verdict) => refuseUpgrade(socket, verdict));
      }
      if (hosting?.relay([request, socket, head])) return;
      reportDirect(report);
      socket.destroy();
    },
    onWebTransportSession(session: { close(): void }) {
      reportDirect(report);
      session.close();
    },
  });
}

function reportDirect(report: Report): void {
  report(
    new StarlingError("direct_connection", `a client connected to the worker's own port and was refused. ${DIRECT}`),
  );
}
