import { io } from "/socket.io/socket.io.esm.min.js";

const socket = io();
const [list, input] = [document.querySelector("ul"), document.querySelector("input")];

// Each connection begins with the room's last messages.
socket.on("connect", () => list.replaceChildren());

socket.on("message", (/** @type {string} */ text) => {
  list.appendChild(document.createElement("li")).textContent = text;
});

document.querySelector("form").onsubmit = (event) => {
  event.preventDefault();
  socket.emit("message", input.value);
  input.value = "";
};
