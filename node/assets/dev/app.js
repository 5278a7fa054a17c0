// The demo: asks the supervisor how the cluster is, opens the panes, and gives the one order there is, to kill a node.

import { Figures } from "./figures.js";
import { Map, hueOf } from "./map.js";
import { now } from "./member.js";
import { Pane } from "./pane.js";

const PERIOD_MS = 400;         // between two looks at the cluster
const FIGURES_MS = 250;
const GREETING_MS = 900;       // before the greeting is returned
const PATIENCE_MS = 3_000;     // how long the supervisor may be silent
const HISTORY = { last: 1_000 };
const PEOPLE = ["Ann", "Ben", "Cleo"];
const THEMES = ["auto", "light", "dark"];

const $ = (id) => document.getElementById(id);
const nodes = () => view.nodes;
export const panes = [];       // exported for who looks closer, as the tests do
const bots = new Worker("/bots.js", { type: "module" });
const figures = new Figures({ panes: () => panes });
const map = new Map({ kill, panes: () => panes });

let view;
let told = "";                 // what was last said about the node that was killed

setUpTheme();
setUpSteps();
await look();
start();

function start() {
  $("count").textContent = { 2: "two", 3: "three", 4: "four", 5: "five" }[view.nodes.length] ?? view.nodes.length;
  if (view.nodes.length < 3) $("promise").textContent = "Two can only guess who is gone: it takes three to lose one unnoticed.";
  for (const index of [0, 1]) open(index);
  const seat = $("seat").content.firstElementChild.cloneNode(true);
  seat.querySelector("p").textContent = `Cleo comes to ${place(2)} only now, and still gets what was said in the last ten minutes.`;
  $("panes").append(seat);
  $("late").addEventListener("click", late);
  bots.onerror = (error) => { say(`The bots failed: ${error.message}`); };
  bots.onmessage = ({ data }) => figures.bots(data);
  $("bots").addEventListener("input", ({ target }) => {
    $("bots-count").value = target.value;
    bots.postMessage({ bots: Number(target.value) });
    done("bots");
  });
  setInterval(() => { figures.show(); panes.forEach((pane) => pane.account()); }, FIGURES_MS);
  setInterval(look, PERIOD_MS);
}

function place(index) {
  return view.nodes[index % view.nodes.length].name;
}

function open(index) {
  const pane = new Pane({
    name: PEOPLE[index],
    room: view.room,
    node: place(index),
    nodes,
    hue: (node) => hueOf(view.nodes, node),
    history: HISTORY,
    joined: ({ first }) => { if (first && index === 0) begin(); },
    back: (move) => { figures.back(move); tell(); },
    said: () => done("say"),
  });
  panes.push(pane);
  $("panes").append(pane.element);
  map.wire();
  return pane;
}

/** The first words, if nobody spoke before, so that a newcomer has something to read; then the bots. */
function begin() {
  const [ann, ben] = panes;
  if (!ann.hasWords) {
    ann.member.say(`Hello from ${ann.node}.`);
    setTimeout(() => ben.member.say(`Hi Ann. I hear you on ${ben.node}.`), GREETING_MS);
  }
  bots.postMessage({ nodes: view.nodes, room: view.room, bots: Number($("bots").value) });
}

function late() {
  if (panes.length > 2) return;
  $("late").parentElement.remove();
  const pane = open(2);
  pane.element.querySelector("input").focus();
  done("late");
}

/** Asks how the cluster is, and passes it on. */
async function look() {
  try {
    const answer = await fetch("/api/status", { signal: AbortSignal.timeout(PATIENCE_MS) });
    if (!answer.ok) throw new Error(`HTTP ${answer.status}`);
    view = await answer.json();
    delete document.body.dataset.alone;
  } catch (error) {
    if (!view) throw error;
    document.body.dataset.alone = "";
    return say("The supervisor does not answer: was the command stopped?");
  }
  map.show(view);
  bots.postMessage({ nodes: view.nodes, room: view.room });
  tell();
}

async function kill(name) {
  const before = figures.kill;
  // Its clients may be back before we are told that it is gone.
  const kill = (figures.kill = { node: name, at: now(), backs: [], epochKept: undefined });
  told = "";
  try {
    const headers = { "X-Starling-Demo": document.body.dataset.token };
    const answer = await fetch(`/api/nodes/${name}/kill`, { method: "POST", headers });
    const body = await answer.json();
    if (!answer.ok) throw new Error(body.message);
    kill.pid = body.pid;
  } catch (error) {
    figures.kill = before;
    return say(`${name} was not killed: ${error.message}.`);
  }
  done("kill");
  told = "killed";
  say(`${name} was killed: SIGKILL to process ${kill.pid}.`);
  await look();
}

/** Tells, once each, that the clients are back and that the node is. */
function tell() {
  const { kill } = figures;
  if (!kill || !view) return;
  const people = panes.filter((pane) => kill.backs.some((back) => back.name === pane.name));
  const away = panes.some((pane) => !pane.live);
  if (told === "killed" && kill.backs.length > 0 && !away && people.length > 0) {
    told = "continued";
    const where = people.map((pane) => `${pane.name} is on ${pane.node}`).join(", ");
    say(`${kill.node} was killed (process ${kill.pid}). ${where}; ${lost()}.`);
  }
  const node = view.nodes.find(({ name }) => name === kill.node);
  if (["killed", "continued"].includes(told) && node.process === "serving" && node.kills > 0 && node.pid !== kill.pid) {
    told = "";
    say(`${kill.node} is back as process ${node.pid}; ${lost()}.`);
  }
}

function lost() {
  const count = figures.total.lost;
  return count === 0 ? "nothing is lost" : `${count} messages are missing`;
}

function say(text) {
  if ($("news").textContent !== text) $("news").textContent = text;
}

function setUpSteps() {
  const goals = {
    say: () => panes[0].element.querySelector("input"),
    late: () => $("late") ?? panes[2].element.querySelector("input"),
    kill: () => map.card(panes[0].node).querySelector("button"),
    bots: () => $("bots"),
  };
  for (const button of document.querySelectorAll("[data-step]")) {
    button.addEventListener("click", () => { if (panes.length > 0) goals[button.dataset.step]().focus(); });
  }
}

function done(step) {
  const item = document.querySelector(`[data-step="${step}"]`);
  item.dataset.done = "";
  item.ariaDescription = "done";
}

function setUpTheme() {
  let theme = remembered() ?? "auto";
  const apply = () => {
    document.documentElement.dataset.theme = theme;
    $("theme").querySelector("span").textContent = theme;
    panes.forEach((pane) => pane.tape.redraw());
  };
  $("theme").addEventListener("click", () => {
    theme = THEMES[(THEMES.indexOf(theme) + 1) % THEMES.length];
    try { localStorage.setItem("starling.theme", theme); } catch { /* private windows may refuse: then nothing is kept */ }
    apply();
  });
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", apply);
  apply();
}

function remembered() {
  try { return THEMES.find((theme) => theme === localStorage.getItem("starling.theme")); } catch { return undefined; }
}
