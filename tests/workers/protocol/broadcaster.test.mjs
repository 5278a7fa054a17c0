// The submission of history events without I/O, for replies that only nodes of an earlier release send.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Broadcaster } from "../../../worker/js/dist/adapter/broadcaster.js";
import { Splitter } from "../../../worker/js/dist/wire/reader.js";

const PUBLISH = 78;

class RecordingLink {
  /** The request of each submitted event, by the event's number. */
  submitted = new Map();
  #responders = new Map();

  expect = (request, responder) => this.#responders.set(request, responder);
  forget = (request) => this.#responders.delete(request);
  sendNumbered = (frames) => this.send(frames);

  send(frames) {
    const splitter = new Splitter();
    splitter.push(frames);
    for (let reader; (reader = splitter.next());) {
      const request = reader.u8() === PUBLISH && reader.u32();
      if (request) this.submitted.set(reader.u64(), request);
    }
  }

  refuse(number) {
    const error = { code: "draining", message: "shutting down" };
    this.#responders.get(this.submitted.get(number))?.({ kind: "reply", body: { error } });
  }
}

test("events that a draining node refuses go through another in order, and fail when none is left", () => {
  const [first, second, warnings] = [new RecordingLink(), new RecordingLink(), []];
  const links = [first];
  let position = 0;
  const cluster = { links, preferred: links, share: () => [], isLinked: true, backlog: { keep() {} }, positions: { nextShared: () => ++position } };
  const broadcaster = new Broadcaster(cluster, undefined, ({ code }) => warnings.push(code));
  broadcaster.rules.set("a", { history: ["chat"] });
  const target = { namespace: "/", rooms: ["chat"], except: [] };
  const publish = () => broadcaster.broadcast(target, 0, 0, { text: '2["event"]', attachments: [] });

  for (let count = 0; count < 3; count++) publish();
  links.push(second);
  first.refuse(2);
  publish();
  first.refuse(3);
  assert.deepEqual([[...second.submitted.keys()], warnings], [[1, 2, 3, 4], []]);
  second.refuse(1);
  assert.deepEqual(warnings, ["publish_failed"]);
});
