// Builds the scenarios of Node.js applications.

import { ordinary } from "../visits.mjs";

/** @typedef {import("../sites.mjs").Scenario} Scenario */

const IMPORTS = `const http = require("node:http");
const { Server } = require("socket.io");
const { HOST, PORT, pages, record, serve } = require("./common.cjs");`;

/** @param {string} name @param {string} source @param {Partial<Scenario>} [more] @returns {Scenario} */
export function program(name, source, more = {}) {
  return { name, command: "node server.cjs", visit: ordinary, ...more, files: { "server.cjs": `${IMPORTS}\n${source}`, ...more.files } };
}

/** The usual `server` and `io`, with `options`, and `setUp` before it listens. @param {string} name @param {Partial<Scenario> & {setUp?: string}} more */
export function server(name, { setUp = "", ...more }) {
  const options = Object.entries(more.options ?? {}).map(([option, value]) => `${option}: ${value}`);
  return program(name, `const server = http.createServer(pages);
    const io = serve(new Server(server, { ${options} }));
    ${setUp}
    server.listen(PORT, HOST);`, more);
}
