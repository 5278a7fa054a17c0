import { setTimeout as sleep } from "node:timers/promises";

/**
 * A stand-in for a language model, which counts to 100 in ten seconds. Put your model's stream here: pass it the prompt
 * and the signal, and yield the text of each chunk.
 *
 * @param {string} prompt
 * @param {AbortSignal} signal
 * @returns {AsyncGenerator<string>}
 */
export async function* standInModel(prompt, signal) {
  yield `No model has read "${prompt}". This stand-in only counts:`;
  for (let number = 1; number <= 100; number++) yield await sleep(100, ` ${number}`, { signal });
}
