// The lines that docs/how-to/workers.md adds to a Node.js application. Only the mode `line` loads them.

import { useStarling } from "starling-worker";

/** @param {import("socket.io").Server} io */
export async function start(io) {
  const starling = await useStarling(io, JSON.parse(process.env.WORKER_OPTIONS));

  for (const signal of ["SIGINT", "SIGTERM"]) {
    process.once(signal, async () => {
      await starling.close();
      await io.close();
      process.exit();
    });
  }
}
