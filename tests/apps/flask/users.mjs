// Users of the Flask chat, who sign in over HTTP and send the session cookie in their handshake.

import assert from "node:assert/strict";
import { io } from "socket.io-client";
import { chat } from "../users/chat.mjs";

async function signIn(url, name) {
  const response = await fetch(`${url}/login`, { method: "POST", body: new URLSearchParams({ name }) });
  assert.equal(response.status, 204);
  return { cookie: response.headers.get("set-cookie").split(";")[0] };
}

/** @type {import("../users/common.mjs").Open} */
export const open = ({ url, eventually }) =>
  chat(async (name) => io(url, { forceNew: true, extraHeaders: name ? await signIn(url, name) : {} }), eventually);
