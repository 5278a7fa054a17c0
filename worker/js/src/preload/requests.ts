// The requests to the supervisor that have a connection each: one line of JSON, and one line in reply.

import { once } from "node:events";
import { connect } from "node:net";
import { exitWith } from "../errors.js";
import type { Binding } from "./binding.js";
import type { Credentials } from "./certificate.js";
import { loadedVariables } from "./env_files.js";
import { credentialsOfServer } from "./https.js";
import { BUNDLED } from "./obstacles.js";

/** The node listens on a port at the request of this run of the command, for another reason, or not at all. */
export type PortState = "requested" | "held" | "free";

export class Requests {
  readonly #control: { port: number; token: string };

  constructor(control: { port: number; token: string }) {
    this.#control = control;
  }

  /**
   * Makes the node listen in the place of a server, and no longer for an earlier one. Resolves to the reason if it
   * cannot. `vacate` runs directly before the request leaves, so that the port is closed as briefly as possible.
   */
  async listen({ requested, options, server }: Binding, vacate: () => Promise<void>): Promise<string | undefined> {
    const { host = null, port } = requested;
    const address = { host, port, ipv6_only: options.ipv6Only === true, reuse_port: reusesPort(options) };
    const tls = credentialsOfServer(server);
    const reply = await this.#send({ listen: [{ ...address, tls }], replace: true }, vacate);
    return reply === "listening" ? undefined : failureIn(reply);
  }

  /** Replaces the certificate of the server for which the node listens. Resolves to the reason if that fails. */
  async certificate(credentials: Credentials): Promise<string | undefined> {
    const reply = await this.#send({ certificate: credentials });
    return reply === "accepted" ? undefined : failureIn(reply);
  }

  async stateOf(port: number): Promise<PortState> {
    return ((await this.#send({ holds: port })) ?? "free") as PortState;
  }

  /** Makes the node close the port, unless another running process needs it. */
  async release(port: number): Promise<void> {
    await this.#send({ release: port });
  }

  /**
   * Reports that the command serves as a stock server. Ends the process if the supervisor needs a worker, or if this
   * process's worker has `failed` while that of another one keeps the port.
   */
  async stock(reason: string, failed: boolean): Promise<void> {
    const reply = await this.#send({ stock: reason, failed });
    if (reply === "taken") process.exit(1);
    exitIfRefused(reply);
  }

  /**
   * Reports the `STARLING_` variables that the process has loaded itself, as from a `.env` file. Exits if the
   * supervisor refuses one, because it is a node setting that the node has not received.
   */
  async variables(): Promise<void> {
    const variables = loadedVariables(process.env);
    if (variables.length > 0) exitIfRefused(await this.#send({ variables }));
  }

  /**
   * Reports to the supervisor why this process would give wrong results. Exits, unless the supervisor tolerates the
   * problem to keep a service running.
   */
  async object(objection: string): Promise<void> {
    exitIfRefused(await this.#send({ objection }));
  }

  /** Reports an additional Socket.IO server that runs without Starling, so that `starling status` can show it. */
  async furtherServer(path: string): Promise<void> {
    await this.#send({ further_server: path });
  }

  /** For a `node:cluster` child without an adapter: resolves when the supervisor allows it to serve clients. */
  async admit(): Promise<void> {
    exitIfRefused(await this.#send({ admit: true }));
  }

  /**
   * Reports a server whose socket.io is bundled into the application. Resolves to true if the supervisor decides that
   * the application must then run without Starling.
   */
  async bundled({ requested }: Binding): Promise<boolean> {
    const place = { pid: process.pid, ports: [requested.port], socket_io: "bundled", obstacle: BUNDLED };
    return (await this.#send({ place }))?.startsWith("stock ") ?? false;
  }

  /** Reports that this process has the package, although its variables do not preload it. */
  async loaded(): Promise<void> {
    await this.#send({ loaded: process.pid });
  }

  /** Reports that a debugger can pause this process. */
  async inspector(): Promise<void> {
    await this.#send({ inspector: true });
  }

  /** Resolves to undefined in a program that has outlived the application. */
  async #send(request: object, prepare?: () => Promise<void>): Promise<string | undefined> {
    const { port, token } = this.#control;
    const socket = connect({ port, host: "127.0.0.1", noDelay: true }).setEncoding("utf8");
    const reply = new Promise<string | undefined>((resolve) => {
      let text = "";
      socket.on("data", (chunk: string) => (text += chunk).endsWith("\n") && resolve(text.trimEnd()));
      socket.on("error", () => {}).on("close", () => resolve(undefined));
    });
    await once(socket, "connect").catch(() => {});
    const prepared = prepare?.();
    socket.write(`${JSON.stringify({ token, ...request })}\n`);
    await prepared;
    return reply.finally(() => socket.destroy());
  }
}

function exitIfRefused(reply: string | undefined): void {
  if (reply?.startsWith("refused ")) exitWith(reply.slice("refused ".length));
}

function failureIn(reply: string | undefined): string {
  return reply?.replace(/^failed \S+ /, "") ?? "the supervisor does not reply";
}

/** Node.js ignores the option before version 22.12. */
function reusesPort(options: object): boolean {
  const [major = 0, minor = 0] = process.versions.node.split(".").map(Number);
  return (options as { reusePort?: unknown }).reusePort === true && (major > 22 || (major === 22 && minor >= 12));
}
