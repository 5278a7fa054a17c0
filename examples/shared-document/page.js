import { simpleDiffString } from "lib0/diff";
import { io } from "socket.io-client";
import * as Y from "yjs";

const socket = io({ query: { doc: new URLSearchParams(location.search).get("doc") ?? "welcome" } });
const [status, editor] = [document.querySelector("output"), document.querySelector("textarea")];
const content = new Y.Doc();
const text = content.getText();

socket.on("state", (/** @type {ArrayBuffer} */ buffer) => {
  const state = new Uint8Array(buffer);
  Y.applyUpdate(content, state, socket);
  // Sends what the worker lacks: edits from the time without a connection, and those that a crashed worker had not saved.
  socket.emit("update", Y.encodeStateAsUpdate(content, Y.encodeStateVectorFromUpdate(state)));
  status.textContent = "Connected";
  editor.disabled = false;
});
socket.on("update", (/** @type {ArrayBuffer} */ update) => Y.applyUpdate(content, new Uint8Array(update), socket));
socket.on("disconnect", () => (status.textContent = socket.active ? "Reconnecting" : "Disconnected"));
socket.on("connect_error", (error) => (status.textContent = error.message));

content.on("update", (update, origin) => {
  if (origin !== socket && socket.connected) socket.emit("update", update);
});

editor.oninput = () => {
  const { index, remove, insert } = simpleDiffString(text.toString(), editor.value);
  content.transact(() => {
    text.delete(index, remove);
    text.insert(index, insert);
  });
};

// Replaces only the range that has changed, so that the cursor keeps its place.
text.observe(() => {
  const { index, remove, insert } = simpleDiffString(editor.value, text.toString());
  if (remove || insert) editor.setRangeText(insert, index, index + remove, "preserve");
});
