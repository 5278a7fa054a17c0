// An editor that keeps each open document in memory. With `route_by`, one worker has all clients of a document.

import { createServer } from "node:http";
import express from "express";
import { Server } from "socket.io";
import { useStarling } from "starling-worker";
import * as Y from "yjs";
import { load, save } from "./storage.js";

const SAVE_MS = 5000;

/** @type {Map<string, OpenDocument>} */
const documents = new Map();

class OpenDocument {
  content = new Y.Doc();
  sockets = 0;
  #isChanged = false;
  #timer = setInterval(() => this.#save(), SAVE_MS);

  /**
   * @param {string} name
   * @param {number} handover
   */
  constructor(name, handover) {
    this.name = name;
    this.handover = handover;
    this.loaded = load(name).then((state) => {
      if (state) Y.applyUpdate(this.content, state);
      this.content.on("update", () => (this.#isChanged = true));
    });
  }

  async close() {
    clearInterval(this.#timer);
    await this.#save();
  }

  async #save() {
    if (!this.#isChanged) return;
    this.#isChanged = false;
    await save(this.name, Y.encodeStateAsUpdate(this.content), this.handover).catch((error) => {
      this.#isChanged = true;
      console.error(error);
    });
  }
}

const server = createServer(express().use(express.static("public"), express.static("dist")));
const io = new Server(server);
const starling = await useStarling(io);

io.use((socket, next) => {
  // Check here that the user may edit the document.
  const name = socket.handshake.query.doc;
  next(typeof name === "string" && /^[\w-]{1,64}$/.test(name) ? undefined : new Error("invalid document name"));
});

io.on("connection", async (socket) => {
  const [name, handover] = [String(socket.handshake.query.doc), starling.handover(socket)];
  if (handover === undefined) throw new Error("the node needs workers.route_by: pass --config starling.toml");
  const document = documents.get(name) ?? new OpenDocument(name, handover);
  documents.set(name, document);
  document.sockets++;

  // In a deploy, Starling waits for this handler before the next worker gets the document's clients.
  socket.on("disconnect", async () => {
    if (--document.sockets > 0) return;
    documents.delete(name);
    await document.close();
  });

  try {
    await document.loaded;
  } catch (error) {
    console.error(error);
    return socket.conn.close(); // The client reconnects.
  }

  socket.on("update", (/** @type {unknown} */ update) => {
    try {
      if (!Buffer.isBuffer(update)) throw new TypeError("it is not binary");
      Y.applyUpdate(document.content, update);
      socket.to(`doc:${name}`).emit("update", update);
    } catch (error) {
      console.error(`invalid update of the document ${name}: ${error}`);
      socket.disconnect();
    }
  });
  socket.join(`doc:${name}`);
  socket.emit("state", Y.encodeStateAsUpdate(document.content));
});

server.listen(Number(process.env.PORT ?? 3000));
