// Two signed-in users and a guest, with the Feathers client.

import assert from "node:assert/strict";
import authentication from "@feathersjs/authentication-client";
import { feathers } from "@feathersjs/feathers";
import socketio from "@feathersjs/socketio-client";
import { io } from "socket.io-client";
import { assertNoRepeats, unique, watch } from "../users/common.mjs";

/** @param {string} url */
function client(url) {
  const socket = io(url, { forceNew: true });
  const app = feathers().configure(socketio.default(socket));
  app.configure(authentication.default({ storage: new authentication.MemoryStorage() }));
  const [messages, seen] = [app.service("messages"), []];
  messages.on("created", ({ text }) => seen.push(text));
  return { socket, connection: watch(socket), app, messages, seen };
}

/** @type {import("../users/common.mjs").Open} */
export async function open({ url, eventually }) {
  const [alice, bob, guest] = [client(url), client(url), client(url)];
  const members = Object.entries({ alice, bob });
  for (const [email, { app }] of members) await app.authenticate({ strategy: "local", email, password: `password of ${email}` });
  return {
    connections: [alice, bob, guest].map(({ connection }) => connection),
    act: () => members.forEach(([, { messages }]) => messages.create({ text: unique() }).catch(() => {})),
    checks: {
      async "each user's call is authenticated"() {
        for (const [email, { messages }] of members) assert.equal((await messages.create({ text: unique() })).author, email);
      },
      async "the other user receives a message"() {
        const { text } = await alice.messages.create({ text: unique() });
        await eventually(() => assert.ok(bob.seen.includes(text), "the message has not arrived"));
      },
      async "the guest is refused and receives nothing"() {
        await assert.rejects(guest.messages.find(), { name: "NotAuthenticated" });
        assert.deepEqual(guest.seen, []);
      },
      "no message shows twice": () => [alice, bob].forEach(({ seen }) => assertNoRepeats(seen)),
    },
    close: () => [alice, bob, guest].forEach(({ socket }) => socket.close()),
  };
}
