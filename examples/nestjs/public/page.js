import { io } from "/socket.io/socket.io.esm.min.js";

const socket = io();
const name = new URLSearchParams(location.search).get("name") || "Guest";
const [status, input] = [document.querySelector("output"), document.querySelector("input")];

// This runs again after a loss of the network, but not after a deploy.
socket.on("connect", () => {
  socket.emit("join", name, (/** @type {string} */ joined) => (status.textContent = `Joined as ${joined}`));
});
socket.on("disconnect", () => (status.textContent = "Reconnecting"));
socket.on("exception", (/** @type {{message: string}} */ error) => (status.textContent = error.message));

socket.on("message", (/** @type {string} */ text) => {
  document.querySelector("ul").appendChild(document.createElement("li")).textContent = text;
});

document.querySelector("form").onsubmit = (event) => {
  event.preventDefault();
  socket.emit("message", input.value);
  input.value = "";
};
