// Reads from the node that has served the page. A key is kept until the tab closes, and is sent to that node only.

/** @import { Replies } from "./replies" */

const KEY = "starling key";
const TIMEOUT_MS = 10_000;
/** Under `starling start`, each start of the node can have another port and another key. */
const IS_UNDER_START = "start" in document.body.dataset;
const NO_REPLY = IS_UNDER_START
  ? "The node does not reply. If it has been restarted, its link may have changed. Run `starling console` in the application's folder for the new link."
  : "The node does not reply. The console keeps trying.";
const WRONG_KEY = `The node does not accept this key.${IS_UNDER_START ? " A restart of the node can change it." : ""}`;

/** The node requires a key, or another one. The message is empty if none was sent. */
export class KeyError extends Error {}

/** @param {string} text A key, or a link of `starling console`. */
export const setKey = (text) => sessionStorage.setItem(KEY, new URLSearchParams(text.match(/^https?:\/\/.*#(.*)/)?.[1]).get("key") ?? text);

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
    throw new Error(NO_REPLY, { cause });
  });
  if (response.ok) return response.json();
  const { message = `HTTP ${response.status}` } = await response.json().catch(() => ({}));
  if (response.status === 401) throw new KeyError(key ? WRONG_KEY : "");
  throw response.status === 403 ? new KeyError(message) : new Error(message);
}
