// Under `starling start`, an application may attach Socket.IO late, to further HTTP servers, and again after a close.

import assert from "node:assert/strict";
import { Agent } from "node:http";
import { describe, test } from "node:test";
import { issue } from "../../support/certificates.mjs";
import { clientAt, linked, page, service, site } from "./service.mjs";

const HANDSHAKE = "/socket.io/?EIO=4&transport=polling";
const ONCE = { reconnection: false, timeout: false };
const REMOTE = "127.0.0.2";
const CHAT = `io.on("connection", (socket) => {
  const { address, secure, headers } = socket.handshake;
  socket.on("who", (reply) => reply([address, secure, ...Object.keys(headers).filter((it) => /starling/.test(it))]));
  socket.on("say", (text) => io.emit("said", text));
});`;

/** A client that is connected, and does not try twice. @param {number | string} target @param {object} [options] */
async function connected(app, target, options) {
  const client = clientAt(app, target, { ...ONCE, ...options });
  await new Promise((resolve, reject) => client.on("hello", resolve).on("connect_error", reject).on("disconnect", reject));
  return client;
}

describe("attaching Socket.IO under starling start", { concurrency: 2 }, () => {
  test("the clients that arrive while a server becomes a worker's connect at their first attempt", async (t) => {
    const app = await service(t, `
      const server = require("http").createServer({ keepAliveTimeout: 0 }, ({ url }, response) => {
        if (url !== "/attach") return response.end("page");
        const io = greet(require("socket.io")(server, { path: "/live" }), "late"); ${CHAT}
        log("attached");
        while (!require("fs").existsSync("proceed")) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20);
        response.end();
      }).listen(PORT, "127.0.0.1");`);
    const agents = [0, 1].map(() => new Agent({ keepAlive: true, localAddress: REMOTE }));
    for (const agent of agents) await app.until(async () => (await page(app.port, { agent })) === "page");
    void page(app.port, { path: "/attach" });
    await app.until(() => app.log.length > 0);
    const connecting = ["polling", "websocket"].map((name, at) => connected(app, app.port, { path: "/live", agent: agents[at], transports: [name] }));
    await app.until(() => agents.every(({ sockets }) => Object.keys(sockets).length > 0));
    app.write("proceed", "");
    for (const client of await Promise.all(connecting)) {
      assert.deepEqual([...client.seen.hello, ...(await client.emitWithAck("who"))], ["late as a worker", REMOTE, false]);
    }
  });

  for (const [moment, listening] of [
    ["when it has served", `server.listen(PORT, () => setTimeout(attach, 300))`],
    ["in the callback of listen", `server.listen(PORT, "127.0.0.1", attach)`],
  ]) {
    test(`no connection is reset or refused if a server attaches ${moment}`, async (t) => {
      const app = await service(t, `
        const server = require("http").createServer((_, response) => response.end("page"));
        const attach = () => greet(require("socket.io")(server), "late");
        ${listening};`);
      await app.until(async () => (await page(app.port)) === "page");
      const results = new Set();
      let isLinked = false;
      const visitors = Array.from({ length: 40 }, async () => {
        while (!isLinked) results.add(await page(app.port));
      });
      await linked(app).finally(() => (isLinked = true));
      await Promise.all(visitors);
      assert.deepEqual([[...results], (await connected(app, app.port)).seen.hello], [["page"], ["late as a worker"]]);
    });
  }

  test("the clients of further servers share the rooms, keep their addresses, and pass no check unseen", async (t) => {
    const { cert, key } = issue("127.0.0.1");
    const allowRequest = `({ socket }, done) => done("banned", !socket.remoteAddress.endsWith(".3"))`;
    const app = await service(t, `${site("page", `{ allowRequest: ${allowRequest} }`)} ${CHAT}
      server.listen(PORT);
      const listen = (offset, further = require("http").createServer()) => further.listen(PORT + offset, "127.0.0.1", () => log(offset));
      io.on("connection", (socket) => socket.on("attach", () => {
        io.engine.attach(listen(1), { path: "/socket.io" });
        io.attach(listen(2, require("https").createServer(${JSON.stringify({ cert, key })})), { path: "/secure" });
        io.attach(listen(3), { transports: ["websocket"] });
      }));`, ["--workers", "2"]);
    await linked(app, 2);
    const first = (await connected(app, app.port)).emit("attach");
    await app.until(() => app.log.length === 3);
    const plain = await connected(app, app.port + 1, { agent: new Agent({ localAddress: REMOTE }) });
    const secure = await connected(app, `https://127.0.0.1:${app.port + 2}`, { ca: cert, path: "/secure", transports: ["websocket"] });
    assert.deepEqual([await plain.emitWithAck("who"), await secure.emitWithAck("who")], [[REMOTE, false], ["127.0.0.1", true]]);
    await app.until(() => plain.io.engine.transport.name === "websocket");
    secure.emit("say", "hello");
    await app.until(() => [first, plain, secure].every(({ seen }) => seen.said.length === 1));

    const banned = { path: HANDSHAKE, localAddress: "127.0.0.3" };
    const headers = { "starling-caller": `${Buffer.from(JSON.stringify({ address: REMOTE })).toString("base64url")}.${"A".repeat(43)}` };
    for (const port of [app.port, app.port + 1]) {
      assert.match(await page(port, { path: HANDSHAKE }), /"sid"/);
      assert.match(await page(port, banned), /banned/);
      assert.doesNotMatch(await page(port, { ...banned, headers }), /"sid"/);
    }
    assert.equal(await page(app.port + 3, { path: HANDSHAKE }), "");
    await app.until(() => app.output.includes("because its transports differs"));
    await app.stop();
  });

  test("a closed io serves again with its handlers and new middleware, and then lets its process end", async (t) => {
    const app = await service(t, `${site("page")} ${CHAT}
      const demand = (word) => io.engine.use(({ url }, _, next) => next(url.includes(word) ? undefined : new Error()));
      demand("old");
      server.listen(PORT);
      const steps = [() => server.listen(PORT), () => io.attach(PORT) && demand("new"), () => {}];
      io.on("connection", (socket) => socket.on("disconnect", (reason) => log(reason)).on("close", () => io.close(steps.shift())));
      process.on("exit", (code) => log("exit", code));`);
    await linked(app);
    for (const word of ["old", "old", "new"]) {
      const client = await connected(app, app.port, { query: { word } });
      assert.deepEqual(client.seen.hello, ["page as a worker"]);
      assert.doesNotMatch(await page(app.port, { path: HANDSHAKE }), /"sid"/);
      client.emit("say", word);
      await app.until(() => client.seen.said.length === 1);
      client.emit("close");
      await app.until(() => client.disconnected);
    }
    await app.until(() => app.log.includes("exit 0"));
    assert.deepEqual(app.log, [...Array(3).fill("server shutting down"), "exit 0"]);
    assert.doesNotMatch(app.output, /StarlingWarning/);
  });
});
