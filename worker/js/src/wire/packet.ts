// Socket.IO packets in the default parser's encoding, which is the only one used on a link.

import { Encoder, PacketType } from "socket.io-parser";

export interface Packet {
  readonly text: string;
  readonly attachments: readonly Buffer[];
}

export const NO_ATTACHMENTS: readonly Buffer[] = Object.freeze([]);

/** Type, attachment count, namespace and ack id. */
const HEADER = /^\d(?:(\d+)-)?(?:(\/[^,]*),?)?(\d*)/;

const RETAINED_OVERHEAD = 200;

const defaultEncoder = new Encoder();

export function encodePacket(
  packet: { type: PacketType; nsp: string; data?: unknown; id?: number },
  encoder: Pick<Encoder, "encode"> = defaultEncoder,
): Packet {
  const parts = encoder.encode(packet) as [string, ...Binary[]];
  const attachments = parts.length === 1 ? NO_ATTACHMENTS : (parts.slice(1) as Binary[]).map(toBuffer);
  return { text: parts[0], attachments };
}

/** Encodes any value that an event may carry. `argumentsOf(packet)[0]` restores it. */
export function encodeValue(value: unknown): Packet {
  return encodePacket({ type: PacketType.EVENT, nsp: "/", data: [value] });
}

/** The payload of an event or an ack, with its attachments in place. Throws if it is not a JSON array. */
export function argumentsOf({ text, attachments }: Packet): unknown[] {
  const restore = (_key: string, value: { _placeholder?: unknown; num?: unknown } | null) =>
    value?._placeholder === true && typeof value.num === "number" ? attachments[value.num] : value;
  const payload: unknown = JSON.parse(text.replace(HEADER, ""), attachments.length > 0 ? restore : undefined);
  if (!Array.isArray(payload)) throw new TypeError("the packet's payload is not an array");
  return payload;
}

/** A copy that later changes to the application's buffers do not affect. */
export function copyOf(packet: Packet): Packet {
  const { text, attachments } = packet;
  return attachments.length === 0 ? packet : { text, attachments: attachments.map((each) => Buffer.from(each)) };
}

/** An estimate of the memory that a retained packet takes. */
export function sizeOf({ text, attachments }: Packet): number {
  return attachments.reduce((sum, { length }) => sum + length, text.length + RETAINED_OVERHEAD);
}

/** Gives an id to a packet of `encodeValue`. */
export function withId({ text, attachments }: Packet, id: number): Packet {
  return { text: text.replace("[", `${id}[`), attachments };
}

export function idOf(text: string): number | undefined {
  const digits = HEADER.exec(text)?.[3];
  return digits ? Number(digits) : undefined;
}

export function hasHeader(text: string): boolean {
  return /^(?:[0-4](?:$|[/\d[{"])|[56]\d+-)/.test(text);
}

export function typeOf(text: string): PacketType {
  return text.charCodeAt(0) - 48;
}

export function namespaceOf(text: string): string {
  return HEADER.exec(text)?.[2] ?? "/";
}

export function attachmentCount(text: string): number {
  return Number(HEADER.exec(text)?.[1] ?? 0);
}

export type Binary = ArrayBuffer | ArrayBufferView;

export function toBuffer(data: Binary): Buffer {
  if (Buffer.isBuffer(data)) return data;
  return ArrayBuffer.isView(data) ? Buffer.from(data.buffer, data.byteOffset, data.byteLength) : Buffer.from(data);
}
