// Two instances, `a` and `b`, and default clients whose handshake reaches `a` and whose WebSocket reaches `b`.

import assert from "node:assert/strict";
import { existsSync, readFileSync, rmSync } from "node:fs";
import { Agent } from "node:http";
import { createConnection } from "node:net";
import { join } from "node:path";
import { connect, setDefaultCACertificates } from "node:tls";
import { fileURLToPath } from "node:url";
import { io } from "socket.io-client";
import { issue } from "../../support/certificates.mjs";
import { freshFolder } from "../../support/scratch.mjs";
import { script, Service, WAIT_MS } from "../../support/service/service.mjs";
import { until } from "../../support/wait.mjs";

const ADMIN_PORT = 9000;

/** Waits until a client has a WebSocket, and the event `you` that describes its session. */
export async function upgraded(socket) {
  await until(() => socket.you && socket.io.engine.transport.name === "websocket", WAIT_MS, () => "a client to connect and upgrade");
  return socket;
}

/**
 * Starts the instances `a` and `b`. `env` is for both, and `ofB` for `b` only. Unless `sticky` is set, it first sends
 * some polling requests of sessions on `a` to `b`, as a balancer without sticky sessions would. With `tls` the
 * application serves HTTPS.
 */
export async function startPair(test, language, env, { ofB = {}, sticky = false, tls = false } = {}) {
  const shared = freshFolder();
  const service = new Service({
    command: script(language, "server"),
    cwd: fileURLToPath(new URL(".", import.meta.url)),
    env: { GUARDS: "", SHARED: shared, STARLING_SERVER__HEALTH_PATH: "/healthz", STARLING_SERVER__SHARDS: "2", ...env },
    readyPath: "/healthz",
  }, { test });
  const machines = await Promise.all([service.machine(), service.machine()]);
  await service.list(...machines);
  const credentials = tls && issue("pair", { names: machines.map(({ address }) => address) });
  if (tls) setDefaultCACertificates([credentials.cert]);
  const start = (machine, own) => {
    const TLS = tls ? JSON.stringify(credentials) : "";
    const instance = service.start(machine, { env: { STARLING_SERVER__ADMIN_LISTEN: `${machine.address}:${ADMIN_PORT}`, TLS, ...own } });
    if (tls) instance.url = instance.url.replace("http:", "https:");
    return instance.ready();
  };
  const [a, b] = await Promise.all([start(machines[0], { NAME: "a" }), start(machines[1], { NAME: "b", ...ofB })]);
  await service.healthy();

  /** The sum of a metric's series on both instances. */
  async function metric(name) {
    const pages = await Promise.all(machines.map(async ({ address }) => (await fetch(`http://${address}:${ADMIN_PORT}/metrics`)).text()));
    const lines = pages.join("").split("\n").filter((line) => line.startsWith(`starling_${name}`) && /^[ {]/.test(line.slice(`starling_${name}`.length)));
    assert.ok(lines.length > 0, `no metric ${name}`);
    return lines.reduce((total, line) => total + Number(line.split(" ").pop()), 0);
  }

  /**
   * Creates a client whose polling requests after the handshake alternate between the instances. They begin when
   * `requestsAfter` resolves. By default they begin after the reply to the WebSocket upgrade, so that no result depends
   * on how long the node delays polling requests while it waits for the WebSocket.
   */
  function open({ requestsAfter, upgradeAfter, onWebSocket, ...options } = {}) {
    const agent = Object.assign(new Agent(), tls && { protocol: "https:" });
    let requests = 0;
    let noteReply;
    const replied = new Promise((resolve) => (noteReply = resolve));
    agent.createConnection = (request, done) => {
      const isUpgrade = Boolean(request.headers?.Upgrade);
      const number = isUpgrade ? 1 : requests++ * (sticky ? 2 : 1);
      void Promise.resolve(isUpgrade ? upgradeAfter : number > 0 && (requestsAfter ?? replied)).then(() => {
        const connection = (tls ? connect : createConnection)({ ...request, host: machines[number % 2].address });
        done(null, connection);
        if (isUpgrade) connection.once("data", noteReply).prependOnceListener("data", () => onWebSocket?.(connection));
      });
    };
    const socket = io(a.url, { forceNew: true, reconnection: false, agent, ...options });
    service.defer(() => socket.close());
    return socket.on("you", (you) => Object.assign(socket, { you }));
  }

  /** Checks what a new client's instance knows of it, and that its session has moved or is relayed for this `cause`. */
  async function check(options, you, cause) {
    const series = cause ? `upgrades_relayed_total{cause="${cause}"}` : "sessions_moved_total";
    const before = await metric(series);
    const socket = await upgraded(open(options));
    assert.deepEqual([socket.you, (await metric(series)) - before], [you, 1], series);
    return socket;
  }

  /** Opens sessions at `a`, and closes them through `b`. */
  async function crossPolls() {
    const [path, headers] = ["/socket.io/?EIO=4&transport=polling", { "user-agent": "a library" }];
    for (let n = 0; n < 5; n++) {
      const { sid } = JSON.parse((await (await fetch(a.url + path, { headers })).text()).slice(1));
      assert.equal((await fetch(`${b.url}${path}&sid=${sid}`, { method: "POST", body: "1" })).status, 200);
    }
  }

  // Warm up both processes. A first handshake is slow, and could exceed the time limit for moving a session.
  for (const instance of [a, b]) (await instance.connect({ auth: { name: "first" } })).disconnect();
  if (!sticky) await crossPolls();
  rmSync(join(shared, "log"), { force: true });

  const log = () => (existsSync(join(shared, "log")) ? readFileSync(join(shared, "log"), "utf8").trim().split("\n") : []);
  return { service, a, b, metric, open, check, crossPolls, log };
}
