import { io } from "/socket.io/socket.io.esm.min.js";

const socket = io({ auth: { channel: new URLSearchParams(location.search).get("channel") ?? "match" } });

socket.on("score", (/** @type {string} */ score) => {
  document.querySelector("output").textContent = score;
});

socket.on("comment", (/** @type {string} */ text) => {
  document.querySelector("ul").appendChild(document.createElement("li")).textContent = text;
});
