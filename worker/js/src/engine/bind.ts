// Binds the worker's engine to a server, and retires the stock engine, whether it is attached earlier or later.

import type { EventEmitter } from "node:events";
import type { IncomingMessage, ServerResponse } from "node:http";
import type { Duplex } from "node:stream";
import type { Server } from "socket.io";
import { type Report, StarlingError } from "../errors.js";
import type { WorkerOptions } from "../hosting.js";
import { requireMembers } from "../hosts/members.js";
import {
  clientTableOf,
  detachClientTable,
  dropClients,
  isEngineIo,
  middlewaresOf,
  missingInEngine,
  QUERY,
  redirectBoundHandlers,
  type StockEngine,
} from "../hosts/socket_io.js";
import { forwardTo } from "../successor.js";
import type { Engine } from "./engine.js";
import { allows, decide, refuseUpgrade, respond } from "./handshake.js";
import { skippedGuard } from "./listeners.js";
import { checkOrigin } from "./origins.js";
import { Replayer } from "./replay.js";
import { withQuery } from "./request.js";

type BindOptions = WorkerOptions & { report: Report };

const DIRECT = "This application runs behind Starling: clients must connect to a node's client port";
/** The members that the HTTP server's listeners, and the application, may still use on a stock engine. */
const FORWARDED = "clients clientsCount opts use generateId handleRequest handleUpgrade onWebTransportSession";

/** Warns about a check of the application that no handshake can pass through, or with `requireGuards` throws. */
export function checkGuards(io: Server, stock: unknown, { requireGuards, report }: BindOptions): void {
  const guard = io.httpServer ? skippedGuard(io.httpServer) : stock && "the HTTP server in front of io.bind(engine)";
  if (!guard) return;
  const error = new StarlingError("guard_skipped", `${guard} cannot check the clients of a node: check them in io.use`);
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
  const { hosting, isSupervised = false, requireGuards = isSupervised, report } = options;
  const server = () => hosting?.server ?? io.httpServer;
  const replayer = new Replayer(engine, { server, isStrict: requireGuards, isSupervised, report });
  engine.guard({
    peerOf: ({ address, peer = address }) => hosting?.peerOf(peer) ?? address,
    run: (connection, handshake) => replayer.run(connection, handshake),
    review: (verdict, handshake) => (isSupervised ? checkOrigin(engine.opts, verdict, handshake) : verdict),
  });
  if (io.engine) retire(io.engine as StockEngine, engine, io.httpServer);
  io.bind(engine as never);
  io.bind = (stock: unknown) => {
    checkEngine(stock);
    checkGuards(io, stock, options);
    retire(stock as StockEngine, engine, io.httpServer);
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
  // Direct clients would miss all broadcasts, so they are refused.
  Object.assign(engine, {
    attach: unsupported("io.engine.attach"),
    handleRequest(request: IncomingMessage, response: ServerResponse) {
      if (replayer.receive(request, response)) return;
      if ((request.method !== "GET" && request.method !== "POST") || hasRefusedTransport(request))
        return void decide(engine, withQuery(request), false).then((verdict) => respond(response, verdict));
      reportDirect(report);
      response.writeHead(403).end(DIRECT);
    },
    handleUpgrade(request: IncomingMessage, socket: Duplex) {
      if (replayer.receive(request, socket)) return;
      if (hasRefusedTransport(request)) {
        socket.on("error", () => socket.destroy());
        return void decide(engine, withQuery(request), true).then((verdict) => refuseUpgrade(socket, verdict));
      }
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

/** Moves the application's settings to the worker's engine, and makes the stock engine stand for that. */
function retire(stock: StockEngine, engine: Engine, server: EventEmitter | undefined): void {
  Object.assign(engine.opts, stock.opts);
  engine.middlewares.unshift(...middlewaresOf(stock));
  if (Object.hasOwn(stock, "generateId")) engine.generateId = stock.generateId;
  for (const event of stock.eventNames()) {
    // The first listener for `connection` is socket.io's own.
    const listeners = stock.rawListeners(event).slice(event === "connection" ? 1 : 0);
    for (const listener of listeners) engine.on(event, listener as () => void);
  }
  stock.removeAllListeners();
  dropClients(stock);
  // The application may have kept the table of clients, or have bound the methods that take requests.
  Object.assign(engine, { clients: Object.assign(clientTableOf(stock), engine.clients) });
  redirectBoundHandlers(stock);
  // This event closes the stock engine, which must not close the worker's clients abruptly.
  server?.prependOnceListener("close", () => detachClientTable(stock));
  forwardTo(engine, stock, FORWARDED.split(" "));
}
