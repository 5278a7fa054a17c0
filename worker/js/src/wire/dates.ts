// Encodes the dates of MessagePack clients in the default parser's JSON, so that they stay dates.
//
// A date is its ISO text with the final Z written as a Unicode escape, which `JSON.stringify` never does. Any other
// JSON parser reads the usual string. The case of the escape's last hex digit selects one of MessagePack's two date
// extensions.

import { randomUUID } from "node:crypto";
import { isDate } from "node:util/types";
import { Decoder, type DecoderOptions, Encoder, type Packet } from "socket.io-parser";

/**
 * How a date's JSON string ends, which records the MessagePack extension to encode it with: `notepack` is the extension
 * of socket.io-msgpack-parser 3, and `timestamp` that of the MessagePack specification.
 */
const ENDINGS = { notepack: '\\u005a"', timestamp: '\\u005A"' };
const DATE = /("[-+]?\d{4,6}-\d\d-\d\dT[\d:.]{12,18})\\u005[aA]"/g;
/** A temporary suffix that marks a date's text during `JSON.stringify`. */
const MARK = randomUUID();

export type DateExtension = keyof typeof ENDINGS;

const marking = new Encoder(function (this: Record<string, unknown>, key: string, value: unknown) {
  return typeof value === "string" && isDate(this[key]) ? value + MARK : value;
});

/** Returns a socket.io parser for the default format that marks dates, so that they are decoded as dates again. */
export function parserWithDates(extension: DateExtension): { Encoder: typeof Encoder; Decoder: typeof DateDecoder } {
  class DateEncoder extends Encoder {
    override encode(packet: Packet): unknown[] {
      // Encode a copy, because socket.io-parser replaces the `data` of a binary packet.
      const parts = super.encode({ ...packet }) as [string, ...unknown[]];
      if (!parts[0].includes('Z"')) return parts;
      const [text, ...attachments] = marking.encode({ ...packet }) as typeof parts;
      return [text.replaceAll(`Z${MARK}"`, ENDINGS[extension]).replaceAll(MARK, ""), ...attachments];
    }
  }
  return { Encoder: DateEncoder, Decoder: DateDecoder };
}

class DateDecoder extends Decoder {
  constructor(options?: DecoderOptions) {
    const reviver = (_key: string, value: unknown) =>
      typeof value === "string" && value.endsWith(MARK) ? new Date(value.slice(0, -MARK.length)) : value;
    super({ ...options, reviver });
  }

  override add(data: unknown): void {
    super.add(typeof data === "string" && data.includes("\\u005") ? data.replace(DATE, `$1Z${MARK}"`) : data);
  }
}
