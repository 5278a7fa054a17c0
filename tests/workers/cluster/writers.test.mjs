// Users who get direct events up to the moment in which their instance is killed. WRITERS sets their number.

import assert from "node:assert/strict";
import { test } from "node:test";
import { isolate } from "../../support/machines.mjs";
import { LANGUAGES, script, WAIT_MS } from "../../support/service/service.mjs";
import { until } from "../../support/wait.mjs";
import { createChat } from "./chat.mjs";

await isolate();

const WRITERS = Number(process.env.WRITERS ?? 20);
const PAUSE_MS = 300;
/** A payload that exceeds the bytes per second that a worker copies to a session's backup node. */
const LONG_TEXT = "x".repeat(70_000);

/** Connects a client that sends every `PAUSE_MS`, at a random offset, and collects the numbers that the server confirms. */
async function write(t, instance, text) {
  const client = await instance.connect({ reconnection: true });
  const writer = { client, firstId: client.id, numbers: [], numbersAtReturn: undefined };
  client.on("sent", (number) => writer.numbers.push(number));
  client.on("connect", () => (writer.numbersAtReturn = writer.numbers.length));
  const say = () => {
    if (client.connected) client.emit("say", text);
    timer = setTimeout(say, PAUSE_MS);
  };
  let timer = setTimeout(say, Math.random() * PAUSE_MS);
  t.after(() => clearTimeout(timer));
  return writer;
}

for (const language of LANGUAGES) {
  test(`clients that get direct events recover after their instance is killed, unless they exceed the backup limits (${language})`, async (t) => {
    const { service, machines } = await createChat(t, 3);
    const release = { command: script(language, "writers"), flags: ["--recover"] };
    const [killed, ...others] = await Promise.all(machines.map((machine) => service.start(machine, release).ready()));
    const isLinked = ({ workers }) => workers.length === 3 && workers.every(({ links }) => links === 3);
    await killed.status(({ cluster, workers }) => cluster.safe_to_lose_one && isLinked(workers));
    const writers = await Promise.all(Array.from({ length: WRITERS }, () => write(t, killed, "hello")));
    const busy = await write(t, killed, LONG_TEXT);
    const all = [busy, ...writers];
    for (const [at, { client }] of all.entries()) client.io.uri = others[at % 2].url;
    await until(() => all.every(({ numbers }) => numbers.length >= 10), WAIT_MS, () => "the confirmations");

    await service.kill(killed);
    const hasContinued = ({ numbers, numbersAtReturn }) => numbers.length > numbersAtReturn + 2;
    await until(() => all.every(hasContinued), WAIT_MS, () => "the writers to return");
    const recovered = writers.filter(({ client }) => client.recovered);
    const wrong = recovered.filter(({ numbers }) => numbers.some((number, at) => number !== at + 1));
    t.diagnostic(`${recovered.length} of ${WRITERS} have recovered, ${wrong.length} with a wrong sequence`);
    assert.deepEqual(wrong.map(({ numbers }) => numbers.join()), []);
    // Require only a majority to recover. A session cannot recover if its worker is killed after sending it an event,
    // but before copying that event to the backup node.
    assert.ok(recovered.length > WRITERS / 2, `${recovered.length} have recovered`);
    assert.equal(busy.client.recovered, false);
    const { output } = await others[0].command(["trace", "--socket", busy.firstId]);
    assert.match(output, /more than 50 direct events or 64 KiB a second/);
  });
}
