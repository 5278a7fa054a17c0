// Links carry the default parser's encoding. A node also serves MessagePack clients, but no other format.

import type { Server } from "socket.io";
import * as defaultParser from "socket.io-parser";
import { StarlingError } from "./errors.js";
import { encoderOf, optionsOf, parserOf, setParser } from "./hosts/socket_io.js";
import { type DateExtension, parserWithDates } from "./wire/dates.js";
import { argumentsOf, encodePacket, hasHeader, type Packet } from "./wire/packet.js";

type Event = Parameters<typeof encodePacket>[0];

/** How the application's values become packets, and back. */
export interface Codec {
  encode(event: Event): Packet;
  /** The payload of an event or an ack. Throws if it is invalid. */
  decode(packet: Packet): unknown[];
}

const EMPTY = { type: 2, nsp: "/", data: [] };
const EMPTY_IN_MESSAGEPACK = Buffer.from("83a47479706502a36e7370a12fa46461746190", "hex");
const PROBE = { type: 2, nsp: "/probe", id: 7, data: ["event", { text: "a", list: [1, null] }] };
/** MessagePack has none of the default decoder's limits, so only those of the node apply. */
const NO_LIMITS = { maxAttachments: Infinity, maxPayloadElements: Infinity, maxBinaryDepth: Infinity };
const UNSUPPORTED =
  "the application has a custom parser, and Starling supports only the default format, also with a replacer and a " +
  "reviver, and MessagePack: remove the option parser from the server and its clients";

/**
 * Replaces the server's MessagePack parser with one for Socket.IO's default format. Throws if the server's parser has
 * neither format.
 */
export function adoptParser(io: Server): void {
  if (hasUnknownFormat(io)) throw new StarlingError("unsupported", UNSUPPORTED);
  if (hasDefaultFormat(io)) return;
  const extension = dateExtensionOf(io);
  const parser = { ...defaultParser, ...(extension && parserWithDates(extension)) };
  class Decoder extends parser.Decoder {
    constructor() {
      super(NO_LIMITS);
    }
  }
  setParser(io, { ...parser, Decoder } as typeof parser);
}

/** The extension with which the server's MessagePack parser encodes dates. Undefined if it sends them as text. */
function dateExtensionOf(io: Server): DateExtension | undefined {
  const [encoded] = encoderOf(io).encode({ ...EMPTY, data: [new Date(0)] }) as [Uint8Array];
  const hex = Buffer.from(encoded).toString("hex");
  if (hex.endsWith("d7000000000000000000")) return "notepack";
  return hex.endsWith("d6ff00000000") ? "timestamp" : undefined;
}

/** Whether the server's packets have neither the default format nor that of MessagePack. */
export function hasUnknownFormat(io: Server): boolean {
  try {
    if (hasDefaultFormat(io)) return false;
    const [encoded] = encoderOf(io).encode({ ...EMPTY });
    return !ArrayBuffer.isView(encoded) || !EMPTY_IN_MESSAGEPACK.equals(encoded as Uint8Array);
  } catch {
    // A parser with a schema knows only the application's events.
    return true;
  }
}

function hasDefaultFormat(io: Server): boolean {
  return !hasCustomParser(io) || encoderOf(io).encode({ ...PROBE })[0] === encodePacket({ ...PROBE }).text;
}

export function codecOf(io: Server): Codec {
  if (!hasCustomParser(io)) return { encode: encodePacket, decode: argumentsOf };
  const [encoder, parser] = [encoderOf(io), parserOf(io)];
  return {
    encode(event) {
      const packet = encodePacket(event, encoder);
      // A node would end the link, with all its clients.
      if (typeof packet.text !== "string" || !hasHeader(packet.text))
        throw new StarlingError("unsupported", UNSUPPORTED);
      return packet;
    },
    decode({ text, attachments }) {
      let payload: unknown;
      const decoder = new parser.Decoder().on("decoded", (packet) => (payload = packet.data));
      for (const part of [text, ...attachments]) decoder.add(part);
      if (!Array.isArray(payload)) throw new TypeError("the packet's payload is not an array");
      return payload;
    },
  };
}

function hasCustomParser(io: Server): boolean {
  return Boolean(optionsOf(io).parser) && parserOf(io) !== defaultParser;
}
