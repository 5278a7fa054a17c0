import { io } from "/socket.io/socket.io.esm.min.js";

const socket = io();
const button = document.querySelector("button");

/** @param {string} text */
function show(text) {
  document.querySelector("ul").appendChild(document.createElement("li")).textContent = text;
}

// The page must be in its room before the job reports.
socket.on("connect", () => (button.disabled = false));
socket.on("progress", show);

button.onclick = async () => {
  const response = await fetch("/exports", { method: "POST" }).catch(() => Response.error());
  if (!response.ok) show("The export did not start");
};
