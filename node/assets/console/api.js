// Reads from the node that has served the page. A key is kept until the tab closes, and is sent to that node only.

/** @import { Replies } from "./replies" */

const KEY = "starling key";
const TIMEOUT_MS = 10_000;

/** The node requires a key, or another one. The message is empty if none was sent. */
export class KeyError extends Error {}

/** @param {string} key */
export const setKey = (key) => sessionStorage.setItem(KEY, key);

/**
 * Parameters with an empty value are left out.
 * @template {keyof Replies} Route
 * @param {Route} route
 * @param {Record<string, string>} [parameters]
 * @returns {Promise<Replies[Route]>}
 */
export async function get(route, parameters = {}) {
  const key = sessionStorage.getItem(KEY);
  const query = new URLSearchParams(Object.entries(parameters).filter(([, value]) => value));
  const response = await fetch(`api/${route}?${query}`, {
    headers: key ? { authorization: `Bearer ${key}` } : {},
    signal: AbortSignal.timeout(TIMEOUT_MS),
  }).catch((cause) => {
    throw new Error("The node does not reply. The console keeps trying.", { cause });
  });
  if (response.ok) return response.json();
  const { message = `HTTP ${response.status}` } = await response.json().catch(() => ({}));
  if (response.status === 401) throw new KeyError(key ? "The node does not accept this key." : "");
  throw response.status === 403 ? new KeyError(message) : new Error(message);
}
