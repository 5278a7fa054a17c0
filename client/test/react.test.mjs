// The hook in a page: a component that shows a room.

import { Window } from "happy-dom";

const window = new Window();
const { document } = window;
Object.assign(globalThis, { window, document, IS_REACT_ACT_ENVIRONMENT: true });

const { default: assert } = await import("node:assert/strict");
const { after, test } = await import("node:test");
const { act, createElement, StrictMode } = await import("react");
const { createRoot } = await import("react-dom/client");
const { useRoom } = await import("../dist/react.js");
const { closeAll, connect, freshRoom } = await import("../../tests/support/client.mjs");
const { startCluster } = await import("../../tests/support/cluster.mjs");

let cluster;
after(async () => {
  closeAll();
  await cluster?.stop();
});

test("a component shows what is said in its room and who is there, and says something", async () => {
  cluster = await startCluster(1);
  const [socket, name] = [await connect(cluster.nodes[0].url), freshRoom()];
  let say;
  const Chat = () => {
    const { state, messages, members, publish } = useRoom(socket, name, { last: 10, presence: true, keep: 2 });
    say = publish;
    return createElement("p", null, [state, members.length, ...messages.map(({ args }) => args[0])].join(" "));
  };
  const page = document.createElement("div");
  const root = createRoot(page);
  await act(() => root.render(createElement(StrictMode, null, createElement(Chat))));
  const shows = async (text) => {
    for (let n = 0; n < 400 && page.textContent !== text; n += 1) await act(() => new Promise((next) => setTimeout(next, 20)));
    assert.equal(page.textContent, text);
  };
  await shows("joined 1");
  for (const word of ["one", "two", "three"]) await act(() => say("chat", word));
  await shows("joined 1 two three");
  await act(() => root.unmount());
  await assert.rejects(say("chat", "late"), { code: "not_member" });
});
