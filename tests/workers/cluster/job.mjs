// Broadcasts its argument and prints the number of sockets, with the settings of its environment.

import { Emitter } from "../../../worker/js/dist/emitter.js";

const emitter = new Emitter();
emitter.emit("text", process.argv[2]);
await emitter.flush();
console.log(String((await emitter.count()).sockets));
await emitter.close();
