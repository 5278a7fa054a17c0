// A pane: one person's client, what it hears, and the tape of all messages that reached it.

import { Member } from "./member.js";
import { Tape } from "./tape.js";

const LINES_MAX = 200;         // lines kept in a pane
const BEAT_MS = 3_000;         // how often a silent client tells that it is there, and learns its position
const BEHIND_MAX = 2;          // beats are left out while so many messages wait
const LOST_SHOWN_MAX = 50;     // crossed cells for one gap

export class Pane {
  keys = [];                   // what it saw, in order: "sender number"
  #lines;
  #account;
  #announced = "";

  /** `hue(node)` is the colour number of a node; `joined` and `back` are told as `Member` tells them, `said` of a person's words. */
  constructor({ name, room, node, nodes, hue, history, joined, back, said }) {
    Object.assign(this, { name, nodes, hue, said });
    this.element = document.getElementById("pane").content.firstElementChild.cloneNode(true);
    const find = (selector) => this.element.querySelector(selector);
    this.#lines = find(".lines");
    this.#account = find(".account");
    this.element.dataset.name = name;
    find("h3").textContent = name;
    this.#lines.ariaLabel = `What ${name} hears`;
    find("input").ariaLabel = `${name} says`;
    find("select").ariaLabel = `${name}'s node`;
    for (const { name: own } of nodes()) find("select").add(new Option(own, own));
    this.tape = new Tape(find("canvas"));
    this.member = new Member({
      name, room, node, nodes, history,
      hears: {
        state: (text) => this.#state(text),
        note: (text, warning) => this.#note(text, warning),
        message: (message, how) => this.#hear(message, how),
        earlier: (message) => { if (message.text) this.#line(message, "history"); },
        joined: (how) => { this.#joined(how); joined(how); },
        back: (move) => { this.#back(move); back({ ...move, name }); },
      },
    });
    this.#state("connecting");
    find("form").addEventListener("submit", (event) => { event.preventDefault(); this.#submit(find("input")); });
    find("select").addEventListener("change", ({ target }) => this.member.moveTo(target.value));
    setInterval(() => { if (this.member.waiting < BEHIND_MAX) this.member.say(); }, BEAT_MS);
  }

  get node() {
    return this.member.node;
  }

  /** Whether anybody said something here that can be read. */
  get hasWords() {
    return this.#lines.querySelector(".said") !== null;
  }

  get live() {
    return this.member.joined;
  }

  /** Brings the figures below the tape up to date; called now and then, not with each message. */
  account() {
    const { seen, lost } = this.member.tally;
    const waiting = this.member.waiting > 1 ? `, ${this.member.waiting} waiting to be sent` : "";
    const text = `${seen.toLocaleString("en")} seen, ${lost.toLocaleString("en")} lost${waiting}`;
    if (text !== this.#announced) this.#account.textContent = this.#announced = text;
    this.element.querySelector("canvas").ariaLabel = `Messages that reached ${this.name}: ${text}`;
  }

  #submit(input) {
    const text = input.value.trim();
    if (!text) return;
    if (!this.member.say(text)) return this.#note("too many messages wait for a connection", true);
    input.value = "";
    this.said();
  }

  #state(text) {
    const node = this.member?.node;
    if (!node) return;
    this.element.dataset.hue = this.hue(node);
    this.element.dataset.state = text === "live" ? "live" : "waiting";
    this.element.querySelector(".state").textContent = text;
    this.element.querySelector("select").value = node;
    this.element.dispatchEvent(new CustomEvent("rewire", { bubbles: true }));
  }

  #joined({ first, fresh }) {
    if (first && fresh) this.#note(`${fresh.toLocaleString("en")} from history, live from here`);
  }

  #back({ from, to, leftAt, backAt, fresh }) {
    this.#note(`${from} → ${to} in ${Math.round(backAt - leftAt)} ms, ${fresh} caught up`);
  }

  #hear(message, { kind, live, missing, ms }) {
    if (kind === "twice") return;
    const hue = this.hue(this.member.node);
    for (let cell = 0; cell < Math.min(missing, LOST_SHOWN_MAX); cell += 1) this.tape.add("lost", hue);
    this.tape.add(live ? "live" : "history", message.text ? "person" : hue);
    this.keys.push(`${message.from} ${message.n}`);
    if (this.keys.length > 5_000) this.keys.splice(0, 1_000);
    if (message.text) this.#line(message, live ? `${ms.toFixed(ms < 10 ? 1 : 0)} ms` : "history");
  }

  #line(message, meta) {
    const item = document.createElement("li");
    item.className = message.from === this.member.id ? "said mine" : "said";
    item.append(part("b", message.name.slice(0, 40)), part("span", String(message.text).slice(0, 500)), part("small", meta));
    this.#append(item);
  }

  #note(text, warning) {
    const item = document.createElement("li");
    item.className = warning ? "note warning" : "note";
    item.textContent = text;
    this.#append(item);
  }

  #append(item) {
    const list = this.#lines;
    const atEnd = list.scrollHeight - list.scrollTop - list.clientHeight < 40;
    list.append(item);
    while (list.children.length > LINES_MAX) list.firstElementChild.remove();
    // Somebody who reads further up is left in peace.
    if (atEnd) list.scrollTop = list.scrollHeight;
  }
}

function part(tag, text) {
  const element = document.createElement(tag);
  element.textContent = text;
  return element;
}
