// A `cluster` whose primary listens and hands its connections to the children, as with @socket.io/sticky.
//
// The node needs no sticky sessions, so it takes the primary's place, and each child gets a private port.

import cluster from "node:cluster";
import { once } from "node:events";
import { deferred } from "../wait.js";
import { type AddressInfo, createServer, type Server } from "node:net";
import { type Report, StarlingError } from "../errors.js";
import { sleep } from "../timers.js";
import { type Address, type Binding, stockListen } from "./binding.js";
import { passesConnections, type Ports } from "./ports.js";

/** Node.js hides a message whose `cmd` has this prefix from the application's listeners. */
const cmd = "NODE_STARLING";
const POLL_MS = 2000;
/** The `connection` listeners of Node.js and of @socket.io/sticky. */
const STICKY_LISTENERS = 2;
const SKIPPED =
  "the node passes visitors directly to the children of this cluster, so the primary's connection listener does " +
  "not see them: if it checks anything, move that into the children";

interface Message {
  cmd?: string;
  requested: Address;
}

type Sticky = Record<string, ((...args: unknown[]) => unknown) | undefined>;

export class Handoff {
  readonly #ports: Ports;
  readonly #report: Report;
  readonly #stickyServers = new WeakSet<Server>();
  readonly #distributor = deferred<Binding>();
  readonly #receiving = deferred<void>();
  readonly #listenersAtStart = process.listenerCount("message");
  #hasSticky = false;
  #released: Promise<Address> | undefined;

  constructor(ports: Ports, report: Report) {
    this.#ports = ports;
    this.#report = report;
    cluster.on("fork", (child) => {
      child.process.on("internalMessage", (message: Message) => {
        if (message.cmd !== cmd) return;
        void (this.#released ??= this.#release()).then((requested) => child.send({ cmd, requested }, () => {}));
      });
    });
  }

  /** Observes the calls of @socket.io/sticky. */
  watchSticky(sticky: Sticky): void {
    this.#hasSticky = true;
    const observe = (name: string, note: (first: unknown) => unknown) => {
      const original = sticky[name];
      if (!original) return;
      sticky[name] = (...args) => {
        note(args[0]);
        return original(...args);
      };
    };
    for (const name of ["setupMaster", "setupPrimary"]) observe(name, (it) => this.#stickyServers.add(it as Server));
    observe("setupWorker", () => this.#receiving.resolve());
  }

  /** In the primary: returns whether this server, which now listens, hands its connections on. */
  offer(binding: Binding): boolean {
    const distributes = this.#stickyServers.has(binding.server) || passesConnections(binding.server);
    if (distributes) this.#distributor.resolve(binding);
    return distributes;
  }

  /** In a child: resolves to the address that the primary has given up, if `server` gets its connections from there. */
  async address(server: Server): Promise<Address> {
    void this.#awaitListener(server);
    await this.#receiving.promise;
    return new Promise((resolve) => {
      process.on("internalMessage", (message: Message) => message.cmd === cmd && resolve(message.requested));
      if (process.connected) process.send!({ cmd });
    });
  }

  /** In a child: opens a private port for a server that does not listen, and resolves to it. */
  async open(server: Server): Promise<number> {
    const listener = createServer({ allowHalfOpen: true, noDelay: true }, (it) => server.emit("connection", it));
    await once(stockListen.call(listener, { host: this.#ports.host, port: 0, exclusive: true }), "listening");
    return (listener.unref().address() as AddressInfo).port;
  }

  /** Without @socket.io/sticky, a child shows that it takes connections only by listening for messages. */
  async #awaitListener(server: Server): Promise<void> {
    const hasPort = () => this.#ports.bindings.some((it) => it.server === server && it.requested.port > 0);
    for (;;) {
      await sleep(POLL_MS, undefined, { ref: false });
      if (this.#hasSticky || hasPort()) return;
      if (process.listenerCount("message") > this.#listenersAtStart) return this.#receiving.resolve();
    }
  }

  async #release(): Promise<Address> {
    const binding = await this.#distributor.promise;
    if (!this.#stickyServers.has(binding.server) || binding.server.listenerCount("connection") > STICKY_LISTENERS)
      this.#report(new StarlingError("guard_skipped", SKIPPED));
    await this.#ports.divert(binding);
    for (const other of this.#ports.bindings) if (other !== binding) await this.#ports.restore(other);
    return binding.requested;
  }
}
