// Journeys against a stock Socket.IO server, whose own records are compared with the report.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { createServer as createTlsServer } from "node:https";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { describe, test } from "node:test";
import { Server } from "socket.io";
import msgpack from "socket.io-msgpack-parser";
import { issue } from "../support/certificates.mjs";

const PASSWORD = 'a&b="c" {user}/?#%';
const USERS = `\ufeffName;Password\r\n${["007", "b", "c", "d", "e", "f"].map((name) => `${name};"${PASSWORD.replaceAll('"', '""')}"\r\n`).join("")}`;
const JOIN = `{ connect = "/", timeout = "60s" }, { emit = ["join", "{group}"], ack = true, timeout = "60s" }`;
const SEND = `{ emit = ["message", "{group}", "{probe}"] }`;
/** With 98, all counts held, but the machine was too busy for the generator. */
const PASSED = [0, 98];

/**
 * Starts a chat with rooms. `run` runs a command of loadtest against it, with these steps from line 2 of its scenario.
 * @param {import("node:test").TestContext} t
 * @param {{options?: object, pages?: import("node:http").RequestListener, tls?: {cert: string, key: string}}} [setup]
 */
async function chat(t, { options, pages, tls } = {}) {
  const http = (tls ? createTlsServer(tls, pages) : createServer(pages)).listen(0, "127.0.0.1");
  const [io, cwd] = [new Server(http, options), mkdtempSync(join(tmpdir(), "starling-journey-"))];
  t.after(() => io.close().then(() => rmSync(cwd, { recursive: true })));
  await once(http, "listening");
  io.on("connection", (socket) => {
    socket.on("join", (room, ack) => {
      socket.join(`room ${room}`);
      ack(Buffer.from("binary"), { id: room });
    });
    socket.on("message", (room, probe) => io.to(`room ${room}`).emit("message", { probe }));
  });
  writeFileSync(join(cwd, "users.csv"), USERS);

  /** @type {(command: string, steps: string) => Promise<{code: number, output: string, report?: object, step?: object}>} */
  async function run(command, steps) {
    writeFileSync(join(cwd, "chat.toml"), `journey = [\n${steps}]`);
    const target = `${tls ? "https" : "http"}://127.0.0.1:${http.address().port}`;
    const args = [...command.split(" "), "chat.toml", "--target", target, "--json", "-"];
    const [error, stdout, output] = await new Promise((done) => execFile(process.env.LOADTEST_BIN, args, { cwd }, (...all) => done(all)));
    const report = stdout ? JSON.parse(stdout) : undefined;
    return { code: error ? error.code : 0, output, report, step: report?.steps[0] };
  }
  return { io, cwd, run };
}

describe("a journey", { concurrency: 3 }, () => {
  for (const transport of ["websocket", "polling"]) {
    test(`has each user's cookies and values in requests and a handshake over ${transport}`, async (t) => {
      const [requests, handshakes, routed] = [[], [], []];
      const pages = async (request, response) => {
        const [url, form] = [new URL(request.url, "http://host"), new URLSearchParams(await text(request))];
        requests.push([decodeURIComponent(url.pathname.split("/")[2]), url.searchParams.get("q"), form.get("password")]);
        response.writeHead(303, { "set-cookie": `name=${form.get("name")}; Path=/` }).end('<input name="csrf" value="x1">');
      };
      const tls = transport === "websocket" ? issue("127.0.0.1") : undefined;
      const { io, run } = await chat(t, { pages, tls, options: { cookie: true } });
      io.engine.use((request, _, next) => next(void (request._query.sid && routed.push(request.headers.cookie.includes(`io=${request._query.sid}`)))));
      io.of("/private").on("connection", ({ handshake: { auth, query, headers } }) => (handshakes[auth.user] = [headers.cookie, auth, query.q, headers.own]));
      const { code, output } = await run(`try --group 2 --users users.csv --transport ${transport}${tls ? ` --ca ${tls.certFile}` : ""}`, `
        { post = "/login/{password}", query = { q = "{password}" }, form = { name = "{name}", password = "{password}" }, save = { csrf = { pattern = 'value="(.*?)"' } } },
        { connect = "/private", auth = { user = "{user}", all = ["{name}", "{password}", "{csrf}"] }, query = { q = "{password}" }, headers = { own = "{password}" } }`);
      assert.equal(code, 0, output);
      assert.deepEqual(requests, Array(2).fill([PASSWORD, PASSWORD, PASSWORD]));
      assert.deepEqual(handshakes, ["007", "b"].map((name, user) => [`name=${name}`, { user, all: [name, PASSWORD, "x1"] }, PASSWORD, PASSWORD]));
      assert.deepEqual([...new Set(routed)], tls ? [] : [true]);
      assert.match(output, /user 1 +line 4, connect \/private: ok/);
    });
  }

  for (const parser of [undefined, msgpack]) {
    test(`shares typed values, and waits for earlier events${parser ? " in msgpack" : ""}`, async (t) => {
      const [{ io, run }, seen, replies] = [await chat(t, { options: { parser } }), [], []];
      io.on("connection", (socket) => {
        for (const kind of ["other", "wanted"]) socket.emit("hello", { kind, list: [kind, null] }, Buffer.from("x"), (reply) => replies.push(reply));
        socket.on("report", (values, ack) => ack(seen.push(values)));
        socket.on("whisper", (probe) => socket.broadcast.emit("whisper", probe));
      });
      const { code, output, step } = await run(`try --group 3 --msgpack=${Boolean(parser)}`, `${JOIN},
        { emit = ["join", 41], ack = { room = "1.id" }, seat = 2, share = true }, { meet = "created" },
        { wait = "hello", match = { 0.kind = "wanted" }, save = { list = "0.list" }, reply = ["{seat}"] },
        { repeat = 2, steps = [
          ${SEND}, { wait = "message", match = { 0.probe = "{probe}" } }, { emit = ["whisper", "{probe}"], to = "others" },
          { emit = ["report", ["{round}", "{room}", "{list}"]], ack = true }, { think = "200ms", seat = 0 }, { meet = "round" },
        ] }`);
      assert.equal(code, 0, output);
      assert.deepEqual(seen, [0, 0, 0, 1, 1, 1].map((round) => [round, 41, ["wanted", null]]));
      assert.deepEqual(replies.sort(), [0, 1, 2]);
      assert.deepEqual([step.sent, step.delivered, step.orders, step.journey.finished], [12, 6 * 3 + 6 * 2, 1, 3]);
    });
  }

  test("does not end a wait with an event that an earlier hold left", async (t) => {
    const [{ io, run }, taken] = [await chat(t), []];
    let requests = 0;
    io.on("connection", (socket) => socket.on("request", (ack) => {
      const request = requests++;
      for (const part of [1, 2]) socket.emit("part", part, () => taken.push({ request, part }));
      ack();
    }));
    const steps = `{ emit = "request", ack = true, timeout = "60s" }, { wait = "part", reply = [] }`;
    const { code, output } = await run("run --members 1,1 --duration 1s", `${JOIN}, { repeat = 1, steps = [${steps}] }`);
    assert.ok(PASSED.includes(code), output);
    assert.deepEqual(taken.filter(({ part }) => part !== 1), []);
  });

  test("counts lost, repeated and reordered probes", async (t) => {
    const [{ io, run }, probes] = [await chat(t), []];
    io.on("connection", (socket) => socket.on("faulty", (probe) => probes.push(probe) === 4 && [1, 0, 2, 2].forEach((at) => io.emit("m", probes[at]))));
    const { code, output, step } = await run("try --group 2", `${JOIN}, { repeat = 4, seat = 0, steps = [{ emit = ["faulty", "{probe}"], to = "group" }] }, { emit = ["join", 0], ack = true }`);
    assert.deepEqual([code, step.lost, step.duplicated, step.reordered], [99, 2, 2, 2], output);
    assert.match(output, /warning +2 deliveries arrived after a later message/);
  });

  test("counts the loss in a second session apart from what the user missed before it", async (t) => {
    const { io, run } = await chat(t);
    let [first, sent] = [undefined, 0];
    const [missed, returned] = [once(io.engine, "missed"), once(io.engine, "returned")];
    io.use((socket, next) => (first && socket.handshake.auth.seat === 1 ? missed.then(() => next()) : next()));
    io.on("connection", (socket) => {
      if (socket.handshake.auth.seat === 1) first ??= socket;
      socket.on("active", () => socket !== first && io.engine.emit("returned"));
      socket.on("drop", (ack) => first.on("disconnect", ack).conn.close());
      socket.on("admit", (ack) => io.engine.emit("missed") && returned.then(ack));
      // The second session lacks its first, third and last probe.
      socket.on("faulty", (probe) => ++sent % 2 === 0 && socket.broadcast.emit("m", probe));
    });
    const send = (times) => `{ repeat = ${times}, seat = 0, steps = [{ emit = ["faulty", "{probe}"], to = "others" }] }`;
    const { code, output, step } = await run("run --group 2 --members 2 --duration 4s --settle 1s --reconnect at-once --expect disconnects==1", `
      { connect = "/", auth = { seat = "{seat}" } }, { repeat = 1, steps = [{ emit = "active", seat = 1 }, { emit = "drop", ack = true, seat = 0 }] },
      ${send(2)}, { emit = "admit", ack = true, seat = 0 }, ${send(5)}`);
    assert.deepEqual([code, step.delivered, step.lost, step.missed], [99, 2, 3, 2], output);
    assert.match(output, /loss +3 within sessions, sent at [\d.]+-[\d.]+ s \(3\)\n +missed +2 between sessions/);
  });

  test("waits for a delivery that stalls beyond the hold, up to its limit", async (t) => {
    const { io, run } = await chat(t);
    io.on("connection", (socket) => socket.on("slow", (probe) => setTimeout(() => socket.emit("m", probe), 6000)));
    const steps = `${JOIN}, { emit = ["slow", "{probe}"] }`;
    const runs = [await run("run --members 1 --duration 1s --settle 200ms", steps), await run("run --members 1 --duration 1s", steps)];
    assert.deepEqual(runs.map(({ step }) => [step.delivered, step.lost]), [[0, 1], [1, 0]]);
  });

  test("checks a probe for all users on every generator, and warns of one that is only owed to a group", async (t) => {
    const { io, run } = await chat(t);
    io.on("connection", (socket) => {
      socket.on("all", (probe, user) => (user === 0 ? io.except("room 1") : io).emit("m", probe));
      socket.on("others", (probe) => socket.broadcast.emit("m", probe));
    });
    const command = "run --group 2 --members 6 --procs 2 --duration 1s --settle 2s";
    const all = await run(command, `${JOIN}, { emit = ["all", "{probe}", "{user}"], to = "all" }, ${SEND}, { emit = ["others", "{probe}"], to = "all-others" }`);
    assert.deepEqual([all.step.delivered, all.step.lost, all.step.foreign], [34 + 12 + 30, 2, 0], all.output);
    const steps = `${JOIN}, { emit = ["all", "{probe}"] }, { emit = ["join", "{group}"], ack = true }`;
    assert.match((await run(command, steps)).output, /warning +24 foreign deliveries .* add `to = "all"`/);
    assert.match((await run(`${command} --expect foreign==0`, steps)).output, /FAIL: foreign==0/);
  });

  for (const [flag, parser] of [["--transport websocket"], ["--transport polling"], ["--msgpack", msgpack]]) {
    test(`sends binary arguments with ${flag}`, async (t) => {
      const [{ io, run }, seen] = [await chat(t, { options: { parser } }), []];
      io.on("connection", (socket) => socket.on("file", (head, { body }, ack) => {
        socket.emit("other", body);
        socket.emit("file", head, body, (reply) => seen.push(head, reply));
        ack(body);
      }));
      const { code, output, step } = await run(`try ${flag}`, `${JOIN},
        { emit = ["file", { "$base64" = "AP8=" }, { body = { "$bytes" = "{probe}" } }], ack = true, received = "file" },
        { wait = "file", reply = [{ "$bytes" = "é{user}" }] }, { emit = ["join", 0], ack = true }`);
      assert.deepEqual([code, step.delivered, seen], [0, 1, [Buffer.from([0, 255]), Buffer.from("é0")]], output);
    });
  }

  test("reports a refusal by its line, without the credential that the server repeats", async (t) => {
    const { io, cwd, run } = await chat(t);
    io.use(({ handshake: { auth } }, next) => next(auth.name === "007" ? new Error(`wrong: ${auth.password} ${auth.key}`) : undefined));
    const steps = `{ connect = "/", auth = { name = "{name}", password = "{password}", key = "written-in-the-file" } }, { meet = "all" }`;
    const { code, output, step } = await run("run --users users.csv --group 3 --members 3 --duration 100ms --html r.html --md r.md", steps);
    assert.deepEqual([code, step.present, step.journey.steps[0].failures], [99, 2, { 'refused: {"message":"wrong: {password} {secret}"}': 1 }], output);
    assert.match(output, /line 2, connect \/: refused/);
    for (const shown of [output, ...["r.html", "r.md"].map((name) => readFileSync(join(cwd, name), "utf8"))]) {
      assert.match(shown, /connect \//);
      assert.doesNotMatch(shown, /a&b|written-in/);
    }
  });

  test("fails for an event that never arrives, although the hold is shorter than the timeout", async (t) => {
    const { run } = await chat(t);
    const { code, output } = await run("run --members 1 --duration 3s", `${JOIN}, ${SEND},\n{ wait = "never", timeout = "3500ms" }`);
    assert.equal(code, 99, output);
    assert.match(output, /line 3, wait never: no matching event/);
  });

  test("is repeated from connect after a lost connection", async (t) => {
    const log = [];
    const { io, run } = await chat(t, { pages: (request, response) => response.end(String(log.push(request.url))) });
    io.on("connection", (socket) => socket.onAny((name) => log.push(name) === 3 && socket.conn.close()));
    const { output, step } = await run("run --members 1 --duration 6s --reconnect at-once", `{ get = "/login" }, ${JOIN}, { meet = "in" }, ${SEND}`);
    assert.deepEqual(log, ["/login", "join", "message", "join", "message"], output);
    assert.deepEqual([step.disconnects, step.returned, step.journey.failed], [1, 1, 0]);
  });

  test("keeps each group on one remote generator through a plan", async (t) => {
    const { cwd, run } = await chat(t);
    writeFileSync(join(cwd, "key"), "the key of this test");
    const worker = spawn(process.env.LOADTEST_BIN, ["worker", "--listen", "127.0.0.1:0", "--key-file", join(cwd, "key")]);
    t.after(() => worker.kill());
    const [address] = /127\S+/.exec(await once(worker.stdout, "data"));
    const command = `run --users users.csv --group 3 --members 5,10 --duration 3s --workers ${address},${address} --worker-key-file key`;
    const { code, output, report } = await run(command, `${JOIN}, { emit = ["name", "{name}"] }, { meet = "in" }, ${SEND}`);
    assert.ok(PASSED.includes(code), output);
    assert.deepEqual(report.steps.map(({ sent, delivered }) => [sent, delivered]), [[5, 9 + 4], [10, 3 * 9 + 1]]);
  });

  test("lets a group meet that exceeds the limit of concurrent handshakes", async (t) => {
    const { run } = await chat(t);
    const { code, output } = await run("run --group 260 --members 260 --duration 100ms", `{ meet = "all" }, { connect = "/", timeout = "60s" }`);
    assert.ok(PASSED.includes(code), output);
  });

  test("is searched for the largest number of users", async (t) => {
    const { io, run } = await chat(t);
    io.use((socket, next) => next(socket.handshake.auth.user < 7 ? undefined : new Error("full")));
    const { output, report } = await run("find --group 2 --members 4 --each 100ms --slo connect.max<60s", `{ connect = "/", auth = { user = "{user}" } }`);
    assert.deepEqual(report.found.users, { passed: 6, failed: 8 }, output);
    assert.match(output, /FOUND: passes at 6 users/);
  });
});
