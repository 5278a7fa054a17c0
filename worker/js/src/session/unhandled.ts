// The events in a session's state that a client has sent to an exiting process.

import type { Packet } from "../wire/packet.js";
import { decodeState, encodeState, type State } from "./state.js";

interface StateWithInput extends State {
  /** Each event's text, and its attachments in base64. */
  input?: string[][];
}

/** Adds events to an encoded state. Throws if that becomes too large. */
export function withInput(state: string, packets: Packet[]): string {
  const input = packets.map(({ text, attachments }) => [text, ...attachments.map((it) => it.toString("base64"))]);
  const extended: StateWithInput = { ...decodeState(state), input };
  return encodeState(extended, () => {});
}

export function inputOf({ input = [] }: StateWithInput): Packet[] {
  return input.map(([text = "", ...rest]) => ({ text, attachments: rest.map((it) => Buffer.from(it, "base64")) }));
}
