// The stock client in Node.js gets each event exactly once, however the node ends its transport.

import { io } from "socket.io-client";
import { testEndings } from "../support/endings.mjs";

globalThis.io = io;
testEndings("transports that end, in Node.js", async () => async (action, argument) => action(argument));
