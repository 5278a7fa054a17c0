// Users of the NestJS chat, who send a token in their handshake.

import { io } from "socket.io-client";
import { chat } from "../users/chat.mjs";

/** @type {import("../users/common.mjs").Open} */
export const open = ({ url, eventually }) =>
  chat((name) => io(`${url}/chat`, { forceNew: true, auth: name ? { token: `token of ${name}` } : {} }), eventually);
