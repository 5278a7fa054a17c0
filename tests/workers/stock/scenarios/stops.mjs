// Each way to stop a Node.js application, with each usual signal handler.

import { ownClose, ownEnd, STOPS } from "../stopping.mjs";
import { server } from "./node.mjs";

const STATE = `const fs = require("node:fs");
  record("loaded", fs.existsSync("state") && fs.readFileSync("state", "utf8"));
  function save() {
    fs.writeFileSync("state", io.sockets.sockets.size + " sockets");
    record("saved", io.sockets.sockets.size);
    process.exit(0);
  }`;

/** @param {string} action */
const onSignal = (action) => `${STATE}
  for (const signal of ["SIGTERM", "SIGINT"]) process.on(signal, () => { record("signal", signal); ${action} });`;

const HANDLERS = {
  "no handler": "",
  "a goodbye": onSignal('io.timeout(200).emit("goodbye", "soon", save);'),
  "a closed server": onSignal("io.close(save);"),
  "disconnected sockets": onSignal("io.disconnectSockets(true); server.close(save);"),
};
const ALWAYS = ["restart with a goodbye", "SIGTERM with a closed server"];

const ENDS = {
  "an exit": ["process.exit(3)", ownEnd],
  "an exception": ['{ throw new Error("crash"); }', ownEnd],
  SIGKILL: ['process.kill(process.pid, "SIGKILL")', ownEnd],
  "a close without an exit": ["io.close()", ownEnd],
  "a closed connection": ["io.engine.clients[socket.conn.id].close()", ownClose],
  "a bulk disconnect": ["io.disconnectSockets(true)", ownClose],
};

export default [
  ...Object.entries(STOPS).flatMap(([way, visit]) => Object.entries(HANDLERS).map(([handler, setUp]) => {
    const name = `${way} with ${handler}`;
    return server(name, { setUp, visit, always: ALWAYS.includes(name) });
  })),
  ...Object.entries(ENDS).map(([name, [action, visit]]) =>
    server(`an end by ${name}`, { setUp: `io.on("connection", (socket) => socket.on("end", () => ${action}));`, visit })),
];
