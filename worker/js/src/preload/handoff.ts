// A `cluster` whose primary listens and hands its connections to the children, as with @socket.io/sticky.
//
// The node needs no sticky sessions, so it takes the primary's place, and each child gets a private port.

import cluster from "node:cluster";
import { once } from "node:events";
import { hiddenMessage, onHiddenMessage, passesConnections } from "../hosts/node.js";
import { deferred } from "../wait.js";
import { type AddressInfo, createServer, type Server } from "node:net";
import { sleep } from "../timers.js";
import { type Address, type Binding, stockListen } from "./binding.js";
import type { Ports } from "./ports.js";

const POLL_MS = 2000;
/** The `connection` listeners of Node.js and of @socket.io/sticky. */
const STICKY_LISTENERS = 2;

interface Message {
  requested: Address;
}

type Sticky = Record<string, ((...args: unknown[]) => unknown) | undefined>;

type PrivatePorts = Pick<Ports, "host" | "bindings">;

/** Resolves to whether the primary's server has left its port to the node. `isGuarded` is set if it has own checks. */
type Replace = (binding: Binding, isGuarded: boolean) => Promise<boolean>;

export class Handoff {
  readonly #ports: PrivatePorts;
  readonly #replace: Replace;
  readonly #stickyServers = new WeakSet<Server>();
  readonly #distributor = deferred<Binding>();
  readonly #receiving = deferred<void>();
  readonly #listenersAtStart = process.listenerCount("message");
  #hasSticky = false;
  #isStickyChild = false;
  #isReplaced = false;
  #released: Promise<Address | undefined> | undefined;

  /** `restore` gives the primary's server its port back. */
  constructor(ports: PrivatePorts, replace: Replace, restore: (binding: Binding) => void) {
    this.#ports = ports;
    this.#replace = replace;
    cluster.on("fork", (child) => {
      onHiddenMessage<{ hasFailed?: boolean }>(child.process, ({ hasFailed }) => {
        if (hasFailed) {
          [this.#isReplaced, this.#released] = [false, Promise.resolve(undefined)];
          return void this.#distributor.promise.then(restore);
        }
        this.#released ??= this.#release();
        void this.#released.then((requested) => requested && child.send(hiddenMessage({ requested }), () => {}));
      });
    });
  }

  /** In the primary: whether the node has taken the place of its server. */
  get isReplaced(): boolean {
    return this.#isReplaced;
  }

  isSticky(server: Server): boolean {
    return this.#stickyServers.has(server);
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
    observe("setupWorker", () => {
      this.#isStickyChild = true;
      this.#receiving.resolve();
    });
  }

  /** In the primary: returns whether this server, which now listens, hands its connections on. */
  offer(binding: Binding): boolean {
    const distributes = this.#stickyServers.has(binding.server) || passesConnections(binding.server);
    if (distributes) this.#distributor.resolve(binding);
    return distributes;
  }

  /** In a child: whether a server that listens may also be handed connections. Such a server often takes any port. */
  mayReceive({ hasAnyPort }: Binding): boolean {
    const hasListener = process.listenerCount("message") > this.#listenersAtStart;
    return this.#isStickyChild || (hasAnyPort && Boolean(process.connected) && (cluster.isWorker || hasListener));
  }

  /** In a child: resolves if `server` gets its connections from the primary. */
  receives(server: Server): Promise<void> {
    void this.#awaitListener(server);
    return this.#receiving.promise;
  }

  /** In such a child: resolves to the primary's address, if the primary gives that up. */
  address(): Promise<Address> {
    return new Promise((resolve) => {
      onHiddenMessage<Message>(process, ({ requested }) => resolve(requested));
      if (process.connected) process.send!(hiddenMessage());
    });
  }

  /** In a child whose worker has failed: makes the primary listen and hand its connections on again. */
  giveUp(): void {
    if (cluster.isWorker && process.connected) process.send!(hiddenMessage({ hasFailed: true }));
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

  async #release(): Promise<Address | undefined> {
    const binding = await this.#distributor.promise;
    const isGuarded = !this.isSticky(binding.server) || binding.server.listenerCount("connection") > STICKY_LISTENERS;
    this.#isReplaced = await this.#replace(binding, isGuarded);
    return this.#isReplaced ? binding.requested : undefined;
  }
}
