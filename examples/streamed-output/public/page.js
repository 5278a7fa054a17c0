import { io } from "/socket.io/socket.io.esm.min.js";

// The answer's id is in the address, so the page still has it after a reload.
const id = new URLSearchParams(location.search).get("answer");
const socket = io({ auth: { answer: id }, autoConnect: id !== null });
const [heading, answer, status] = ["h1", "p", "output"].map((name) => document.querySelector(name));

// Each connection receives the answer from its start.
socket.on("connect", () => answer.replaceChildren());
socket.on("prompt", (/** @type {string} */ text) => {
  heading.textContent = text;
  status.textContent = "Writing";
});
socket.on("chunk", (/** @type {string} */ text) => answer.append(text));
socket.on("end", (/** @type {string} */ outcome) => {
  status.textContent = outcome;
  socket.disconnect();
});
