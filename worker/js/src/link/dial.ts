// Opens the connection for a link: an HTTP upgrade on a node's admin port.

import type { IncomingMessage } from "node:http";
import type { Socket } from "node:net";
import type { ConnectionOptions } from "node:tls";
import { StarlingError } from "../errors.js";
import { request as send } from "../http_client.js";
import { clearTimeout, setTimeout, sleep } from "../timers.js";
import { refusalOfRevision } from "./revision.js";
import { explainTls } from "./tls.js";
import { isWorkerPort, WorkerPortAgent } from "./worker_port.js";

const TIMEOUT_MS = 5000;
const BACKOFF_MS = { first: 50, max: 1000 };
const BODY_CHARS_MAX = 2000;

/** A connection to a node, before HELLO. */
export interface Dialled {
  socket: Socket;
  /** The number that identifies the reached node in its cluster. */
  node: number;
}

/** Rejects with the code `link_refused` if a retry cannot succeed, as with a wrong key. */
export function dial(
  origin: string,
  credentials: Record<string, string>,
  signal: AbortSignal,
  options: ConnectionOptions,
): Promise<Dialled> {
  return new Promise((resolve, reject) => {
    const url = new URL("/api/workers/link", origin);
    const headers = { connection: "Upgrade", upgrade: "starling-worker/1", ...credentials };
    const request = isWorkerPort(origin)
      ? new WorkerPortAgent(credentials).request(url.href, { ...options, headers })
      : send(url, { ...options, headers });
    const abort = () => request.destroy(new Error("the worker is closing"));
    const timer = setTimeout(() => request.destroy(new Error(`no response in ${TIMEOUT_MS} ms`)), TIMEOUT_MS);
    signal.addEventListener("abort", abort);
    request.on("close", () => {
      clearTimeout(timer);
      signal.removeEventListener("abort", abort);
    });
    request.on("error", (error) => reject(explainTls(error, request.socket)));
    request.on("response", (response) => refusal(origin, response).then(reject, reject));
    request.on("upgrade", (response, socket, head) => {
      if (head.length > 0) socket.unshift(head);
      const tooOld = refusalOfRevision(Number(response.headers["starling-revision"]));
      if (!tooOld) return resolve({ socket: socket.setNoDelay(true), node: Number(response.headers["starling-node"]) });
      socket.destroy();
      reject(tooOld);
    });
    request.end();
  });
}

/** The pause after a failed attempt. It ends early at the signal. */
export async function backoff(attempt: number, signal: AbortSignal): Promise<void> {
  const delay = Math.min(BACKOFF_MS.first * 2 ** attempt, BACKOFF_MS.max) * (0.5 + Math.random() / 2);
  await sleep(delay, undefined, { signal }).catch(() => {});
}

async function refusal(origin: string, response: IncomingMessage): Promise<Error> {
  let body = "";
  for await (const chunk of response.setEncoding("utf8")) {
    body += chunk;
    if (body.length > BODY_CHARS_MAX) break;
  }
  const status = response.statusCode ?? 0;
  const message = `${origin} replied ${status}: ${reasonIn(body) ?? "is this the admin address of a Starling node?"}`;
  return status >= 500 || status === 429 ? new Error(message) : new StarlingError("link_refused", message);
}

function reasonIn(body: string): string | undefined {
  try {
    return (JSON.parse(body) as { message?: string }).message;
  } catch {
    return undefined;
  }
}
