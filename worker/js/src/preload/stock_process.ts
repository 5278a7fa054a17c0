// Leaves all servers of a process as they are, because the preload cannot work in it.
//
// Invariant: this file imports nothing of the package, and also runs on Node.js 12.

import { connect, Server } from "net";

type Listen = (this: Server, ...args: unknown[]) => Server;

export const OLD_NODE = `it has Node.js ${process.versions.node}, and a worker needs version 20`;

interface Deno {
  permissions: { querySync(permission: object): { state: string } };
}

const PERMISSIONS = [
  { name: "env" },
  { name: "net", host: "127.0.0.1" },
  { name: "sys", kind: "hostname" },
];

/** The flags that a worker would need under Deno. A query neither prompts for a permission nor grants one. */
export function missingPermissions(): string[] {
  const deno = (globalThis as { Deno?: Deno }).Deno;
  const missing = PERMISSIONS.filter((it) => deno && deno.permissions.querySync(it).state !== "granted");
  return missing.map(({ name }) => `--allow-${name}`);
}

/** The reason to serve as a stock server after an unexpected error. */
export function failureOf(error: unknown): string {
  if (parseInt(process.versions.node) < 20) return OLD_NODE;
  return `Starling has failed to start in it (${String(error).split("\n")[0]!.slice(0, 300)})`;
}

/** Reports `reason` when the first server listens, so that a launcher or a build tool reports nothing. */
export function leaveAsStock(reason: string): void {
  const control = process.env.STARLING_RUN;
  if (!control) return;
  /** The node holds the port of the previous process until it has the report. */
  let heldPort = Number(process.env.STARLING_RUN_OWN_PORT);
  const report = async () => {
    const claim = { family: process.pid, strength: "guess" };
    // After a refusal, the supervisor ends this process.
    if ((await request(control, { claim })) === "granted") await request(control, { stock: reason });
    heldPort = NaN;
  };
  let reported: Promise<void> | undefined;
  const listen = Server.prototype.listen as Listen;
  (Server.prototype as { listen: Listen }).listen = function (...args) {
    reported = reported || report();
    const { port = args[0] } = Object(args[0]) as { port?: unknown };
    if (typeof port === "object" || Number(port) !== heldPort) return listen.apply(this, args);
    reported.then(() => listen.apply(this, args)).catch((error: unknown) => this.emit("error", error));
    return this;
  };
}

/** Resolves to the first part of the supervisor's reply, which is empty if the supervisor has ended. */
function request(control: string, fields: object): Promise<string> {
  const [port, token] = control.split(":");
  const socket = connect(Number(port), "127.0.0.1").on("error", () => {});
  socket.write(`${JSON.stringify({ token, ...fields })}\n`);
  const reply = new Promise<string>((resolve) => {
    socket.on("data", (bytes) => resolve(String(bytes).trim())).on("close", () => resolve(""));
  });
  return reply.finally(() => socket.destroy());
}
