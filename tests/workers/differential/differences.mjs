// Every known input that a node and a stock server treat differently. Each name is a row in docs/reference/clients.md.

const UPLOAD = '451-["file",{"_placeholder":true,"num":0}]';

/**
 * `session` holds what differs from a plain polling session. `refusedBy` names the server that refuses it; without
 * that, both accept the input and their handlers receive different values.
 *
 * @type {{name: string, refusedBy?: "node" | "stock", session: object}[]}
 */
export const DIFFERENCES = [
  { name: "Base64 with other characters", refusedBy: "node", session: { packets: [UPLOAD, "bAQ!ID"] } },
  { name: "Base64 with data after its padding", refusedBy: "node", session: { packets: [UPLOAD, "bAQ==AQ=="] } },
  { name: "Base64 that ends inside a byte", refusedBy: "node", session: { packets: [UPLOAD, "bAQIDB"] } },
  { name: "A POST that is not UTF-8", refusedBy: "node", session: { packets: ['42["Köln"]'], charset: "latin1" } },
  { name: "An ack without an id", refusedBy: "node", session: { packets: ["43[]"] } },
  { name: "An ack id in a CONNECT or DISCONNECT", refusedBy: "node", session: { connect: "401{}" } },
  { name: "An ack id above 64 bits", refusedBy: "node", session: { packets: ['4218446744073709551616["a"]'] } },
  { name: "Data in a close, upgrade or noop packet", refusedBy: "node", session: { packets: ["6x"] } },
  { name: "An event name with an unpaired surrogate", refusedBy: "node", session: { packets: ['42["\\ud83d"]'] } },
  { name: "An event name above `limits.name_bytes`", refusedBy: "node", session: { packets: [`42["${"a".repeat(1_025)}"]`] } },
  { name: "Nesting above `limits.json_depth`", refusedBy: "node", session: { packets: [`42["a",${"[".repeat(1_000)}${"]".repeat(1_000)}]`] } },
  { name: "More header lines than `limits.headers`", refusedBy: "node", session: { headers: Array(101).fill("X-A: 1") } },
  { name: "Two `Host` headers", refusedBy: "node", session: { headers: ["Host: other"] } },
  { name: "WebSocket version 8", refusedBy: "node", session: { transport: "websocket", webSocketVersion: 8 } },
  { name: "A repeated Engine.IO parameter", refusedBy: "stock", session: { suffix: "&transport=bus" } },
  { name: "A path without its last slash", refusedBy: "stock", session: { path: "/socket.io" } },
  { name: "White space before the arguments, without an ack id", session: { packets: ['42 ["a"]'] } },
  { name: "The query of a Socket.IO 2 client", session: { revision: 3, query: ["auth=1"] } },
  { name: "Forwarding headers", session: { headers: ["X-Real-IP: 192.0.2.66"] } },
];
