// Two editors of one document, with y-socket.io's provider.

import assert from "node:assert/strict";
import { SocketIOProvider } from "y-socket.io";
import { Doc } from "yjs";
import { unique, watch } from "../users/common.mjs";

/** @type {import("../users/common.mjs").Open} */
export async function open({ url, eventually }) {
  const [name, typed] = [unique(), []];
  // Without `disableBc`, providers in one process would exchange their edits directly.
  const editor = () => new SocketIOProvider(url, name, new Doc(), { disableBc: true, auth: { token: "editor" } });
  const editors = [editor(), editor()];
  const type = ({ doc }) => {
    typed.push(unique());
    doc.getText().insert(0, `${typed.at(-1)} `);
  };
  const showsAll = ({ doc }) => {
    const words = doc.getText().toString().split(" ").filter(Boolean);
    assert.ok(words.toSorted().join() === typed.toSorted().join(), `${words.length} words show, and ${typed.length} were typed`);
  };
  return {
    connections: editors.map(({ socket }) => watch(socket)),
    act: () => editors.forEach(type),
    checks: {
      async "both editors show every edit"() {
        editors.forEach(type);
        await eventually(() => editors.forEach(showsAll));
      },
      async "the other editor shows a moved cursor"() {
        const [[alice, bob], cursor] = [editors, unique()];
        alice.awareness.setLocalStateField("cursor", cursor);
        await eventually(() => assert.equal(bob.awareness.getStates().get(alice.doc.clientID)?.cursor, cursor));
      },
      async "a newcomer gets the whole document"() {
        const newcomer = editor();
        await eventually(() => showsAll(newcomer)).finally(() => newcomer.destroy());
      },
    },
    close: () => editors.forEach((provider) => provider.destroy()),
  };
}
