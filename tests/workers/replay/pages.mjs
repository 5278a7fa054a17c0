// Services of server.mjs or server.py, and clients that show the event `text`.

import { fileURLToPath } from "node:url";
import { script, Service, WAIT_MS } from "../../support/service/service.mjs";
import { pause, until } from "../../support/wait.mjs";

export const REPLAY = ["--replay", "text"];
export const RETAIN = ["--retain", "score", "--retain", "clock"];
export const range = (count, first = 0) => Array.from({ length: count }, (_, index) => first + index);
export const beside = (path) => fileURLToPath(new URL(path, import.meta.url));

/** A command for `Page.do`: the server broadcasts the event `text` to a room, or else to the whole namespace. */
export const text = (value, room = null, except = null) => ["emit", "text", value, room, except];

/**
 * A command for `Page.do`: the server broadcasts the event `text` to all but the client that sent the command.
 * @param {unknown} value @param {string | null} [room]
 */
export const toOthers = (value, room = null) => ["others", "text", value, room];

/**
 * A command for `Page.do`: the server broadcasts the event `score`.
 * @param {unknown} value @param {string | null} [room]
 */
export const score = (value, room = null) => ["emit", "score", value, room, null];

export function serviceOf(language, release, options) {
  return new Service({ command: script(language, beside("server")), flags: REPLAY, ...release }, options);
}

let sentinels = 0;

export class Page {
  /** The name and the arguments of every event. */
  events = [];

  /** `steps` run in the connection handler, also after a reconnect. */
  static async open(instance, steps, options = {}) {
    const page = new Page();
    const record = (socket) => socket.onAny((...event) => page.events.push(event));
    page.socket = await instance.connect({ ...(steps && { auth: { steps } }), ...options }, record);
    return page;
  }

  get texts() {
    return this.events.filter(([name, value]) => name === "text" && !value.sentinel).map(([, value]) => value);
  }

  do(...steps) {
    return this.socket.timeout(WAIT_MS).emitWithAck("do", steps);
  }

  until(holds) {
    return until(holds, WAIT_MS, () => `${holds} after ${JSON.stringify(this.events).slice(-500)}`);
  }

  /** Returns `texts` once no replay of the room can follow, which a live event proves. That event is stored too. */
  async shown(room) {
    const sentinel = ++sentinels;
    await this.do(text({ sentinel }, room));
    await this.until(() => this.events.some(([, value]) => value?.sentinel === sentinel));
    return this.texts;
  }

  /** Closes the transport, and connects the same socket to an instance. */
  async reconnect(instance, meanwhile = () => {}) {
    this.socket.io.engine.close();
    await this.until(() => !this.socket.connected);
    await meanwhile();
    this.socket.io.uri = instance.url;
    this.socket.connect();
    await this.until(() => this.socket.connected);
  }
}

/**
 * The retained events that a new client receives when it joins a room.
 * @param {import("../../support/service/instance.mjs").Instance} instance @param {string} room
 */
export async function valuesOf(instance, room) {
  const [page, marker] = [await Page.open(instance), `marker ${++sentinels}`];
  await page.do(["join", room]);
  // To know that nothing more will arrive, wait for the retained event of another room that the client joins later.
  await page.do(score(marker, marker), ["sleep", 100], ["join", marker]);
  await page.until(async () => page.events.some(([, value]) => value === marker) || (await page.do(["leave", marker], score(marker, marker), ["join", marker]), await pause(1000)));
  return page.events.map(([, value]) => value).filter((value) => value !== marker);
}
