// The applications that `docs/how-to/backend-hooks.md` shows answer nobody but the gateway, and stay up whatever comes.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, describe, test } from "node:test";
import { signature } from "../support/backend.mjs";
import { freePorts } from "../support/cluster.mjs";
import { shown } from "../support/page.mjs";
import { until } from "../support/wait.mjs";

const SECRET = "the gateway and the application know this";
const SAMPLES = { "backend.mjs": process.execPath, "backend.py": "python3" };

const now = () => Math.floor(Date.now() / 1000);
const aCall = () => JSON.stringify({ type: "connect", id: randomUUID(), auth: { session: "s1" } });

for (const [file, command] of Object.entries(SAMPLES)) {
  describe(`the documented ${file}`, () => {
    const folder = mkdtempSync(join(tmpdir(), "starling-sample-"));
    let port;
    let child;
    let printed = "";

    before(async () => {
      [{ client: port }] = await freePorts(1);
      writeFileSync(join(folder, file), shown("how-to/backend-hooks.md", file));
      writeFileSync(join(folder, "backend.secret"), `${SECRET}\n`);
      const options = { cwd: folder, env: { ...process.env, PORT: port }, stdio: ["ignore", "pipe", "inherit"] };
      child = spawn(command, [file], options);
      child.stdout.on("data", (text) => (printed += text));
      await until(() => send(aCall()).then(() => true, () => false), 10_000, () => `${file} to listen`);
    });
    after(async () => {
      child.kill("SIGKILL");
      if (child.exitCode === null && child.signalCode === null) await once(child, "exit");
      rmSync(folder, { recursive: true, force: true });
    });

    /** The status that a call is answered with; signed as the gateway does unless `headers` say otherwise. */
    async function send(body, { second = now(), signed = signature(SECRET, second, body) } = {}) {
      const headers = { "x-starling-timestamp": `${second}`, "x-starling-signature": signed };
      const answer = await fetch(`http://127.0.0.1:${port}/hooks`, { method: "POST", body, headers });
      const text = await answer.text();
      // Who is refused is told nothing.
      if (text) assert.deepEqual([answer.status, JSON.parse(text)], [200, { user: "ann", join: ["lobby"] }]);
      return answer.status;
    }

    test("a call of the gateway is answered, also while the secret is being changed", async () => {
      const [body, second] = [aCall(), now()];
      assert.equal(await send(aCall()), 200);
      const signed = ["another secret", SECRET].map((secret) => signature(secret, second, body)).join(",");
      assert.equal(await send(body, { second, signed }), 200);
    });

    test("an unsigned call is refused", async () => {
      const answer = await fetch(`http://127.0.0.1:${port}/hooks`, { method: "POST", body: aCall() });
      assert.equal(answer.status, 401);
      assert.equal(await send(aCall(), { signed: "" }), 401);
    });

    test("a forged call is refused, and does not use up the id of a real one", async () => {
      const [body, second] = [aCall(), now()];
      assert.equal(await send(body, { signed: signature("another secret", second, body), second }), 401);
      assert.equal(await send(body.replace("s1", "s2"), { signed: signature(SECRET, second, body), second }), 401);
      assert.equal(await send(body), 200);
    });

    test("an old call is refused, with its own second or a new one, and so is one from the future", async () => {
      const body = aCall();
      assert.equal(await send(body, { second: now() - 35 }), 401);
      assert.equal(await send(body, { signed: signature(SECRET, now() - 35, body) }), 401);
      assert.equal(await send(body, { second: now() + 35 }), 401);
    });

    test("a replayed call is refused", async () => {
      const [body, second] = [aCall(), now()];
      assert.deepEqual([await send(body, { second }), await send(body, { second })], [200, 401]);
    });

    test("what has happened is taken as often as it is told, and acted upon once", async () => {
      const body = JSON.stringify({ events: [{ type: "room.occupied", id: randomUUID(), room: "lobby" }], lost: 0 });
      printed = "";
      assert.deepEqual([await send(body), await send(body), await send(body, { signed: "" })], [200, 200, 401]);
      await until(() => printed.includes("\n"), 5_000, () => "the event to be printed");
      assert.equal(printed, "room.occupied lobby\n");
    });

    test("headers and bodies that make no sense are refused, and it stays up", async () => {
      const length = signature(SECRET, 0, "").length;
      for (const signed of ["v1=", "é".repeat(length), ",,", "x".repeat(8_000)]) assert.equal(await send(aCall(), { signed }), 401);
      for (const second of ["", "soon", "²", "-1", "1e99"]) assert.equal(await send(aCall(), { second }), 401);
      const broken = connect(port, "127.0.0.1");
      broken.write("POST /hooks HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\n{");
      await new Promise((sent) => broken.end(sent));
      await once(broken.resume(), "close");
      assert.equal(await send(aCall()), 200);
    });
  });
}
