// A node under `starling start` accepts the orders of requests and packets that the application's stock server accepts.
// `cargo xtask trial sequences` tries more of them.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, before, describe, test } from "node:test";
import { LANGUAGES } from "../../support/service/release.mjs";
import { Comparison } from "./comparison.mjs";

const SEQUENCES = 100;
const [POLLING, WEBSOCKET, CONFIRM] = [["openWithPolling"], ["openWithWebSocket"], ["confirm"]];
const NOTE = '42["note",1]';

/**
 * Packet sequences that both a stock server and a Starling node must accept. They are listed because the random
 * generator rarely produces them.
 */
const ACCEPTED = {
  node: {
    "an upgrade without a probe": [POLLING, ["send", "40"], ["openCandidate"], ["upgrade"], ["send", NOTE]],
    "a repeated probe": [POLLING, ["openCandidate"], ["probe"], ["probe"], ["upgrade"]],
    "packets behind a DISCONNECT": [POLLING, ["send", "40"], ["send", "41", NOTE, "430[]", "41"]],
  },
  python: {
    "a visit in one POST": [POLLING, ["send", "40", NOTE, "41", "40"]],
    "polls that overlap": [POLLING, ["pollAgain"], ["pollAgain"], ["send", "40/a,"], ["send", "40"], ["send", NOTE]],
    "POSTs that overlap": [POLLING, ["beginPost"], ["send", "40"], ["endPost", NOTE]],
    "an empty POST": [POLLING, ["send"]],
    "a ping from the client": [WEBSOCKET, ["send", "2"]],
  },
};

/** Sequences that a stock server accepts but the node refuses. Each name is a row in docs/reference/clients.md. */
const REFUSED = {
  node: { "Packets after a close packet on a WebSocket": [WEBSOCKET, ["send", "1"]] },
  python: {
    "A second WebSocket during an upgrade": [POLLING, ["openCandidate"], ["openCandidate"], ["probe"], ["upgrade"]],
    "More than six POSTs at once": [POLLING, ...Array(6).fill(["beginPost"])],
    "An attachment without its event, or a malformed packet": [WEBSOCKET, ["send", "40", Buffer.from([1])]],
  },
};

for (const language of LANGUAGES) {
  describe(`an application in ${language}`, () => {
    const comparison = new Comparison(language);
    before(() => comparison.start());
    after(() => comparison.close());

    test("accepts generated sequences", async () => {
      const { confirmed, failed } = await comparison.compareGenerated("1", SEQUENCES);
      assert.deepEqual(failed, []);
      assert.ok(confirmed > SEQUENCES / 5, `the stock server has kept only ${confirmed} sessions open`);
    });

    for (const [name, steps] of Object.entries(ACCEPTED[language])) {
      test(`accepts ${name}`, async () => {
        const { stock, faults } = await comparison.compare([...steps, CONFIRM]);
        assert.deepEqual([stock.refusal, faults], [undefined, []]);
      });
    }

    test("refuses the sequences that the manual lists as differences from a stock server", async () => {
      const page = readFileSync(new URL("../../../docs/reference/clients.md", import.meta.url), "utf8");
      for (const [name, steps] of Object.entries(REFUSED[language])) {
        assert.deepEqual(await comparison.refusers([...steps, CONFIRM]), ["node"], name);
        assert.ok(page.includes(`| ${name} |`), name);
      }
    });

    if (language === "node") {
      test("closes a connection whose DISCONNECT waits for middleware that never ends", async () => {
        assert.deepEqual(await comparison.refusers([WEBSOCKET, ["send", "40/silent,"], ["awaitCloseAfter", "41/silent,"]]), []);
      });
    }
  });
}
