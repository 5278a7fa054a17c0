import { io } from "/socket.io/socket.io.esm.min.js";

const socket = io();
const chat = document.querySelector("main");
const input = chat.querySelector("input");

/** @param {string} user Empty if no user is signed in. */
function showUser(user) {
  chat.querySelector("output").textContent = user;
  chat.hidden = !user;
  document.getElementById("login").hidden = Boolean(user);
}

socket.on("user", showUser);
// A socket is inactive when the server has refused or disconnected it. After a deploy it reconnects by itself.
socket.on("connect_error", () => socket.active || showUser(""));
socket.on("disconnect", () => socket.active || showUser(""));

socket.on("message", (/** @type {string} */ text) => {
  chat.querySelector("ul").appendChild(document.createElement("li")).textContent = text;
});

document.getElementById("send").onsubmit = (event) => {
  event.preventDefault();
  socket.emit("message", input.value);
  input.value = "";
};
