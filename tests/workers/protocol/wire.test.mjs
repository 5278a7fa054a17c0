// The frame codec, against bytes that are written out from the protocol's specification.

import assert from "node:assert/strict";
import { test } from "node:test";
import { decodeFrame } from "../../../worker/js/dist/wire/inbound.js";
import { frames } from "../../../worker/js/dist/wire/outbound.js";
import { argumentsOf, attachmentCount, encodeValue, namespaceOf } from "../../../worker/js/dist/wire/packet.js";
import { Reader, Splitter } from "../../../worker/js/dist/wire/reader.js";
import { Writer } from "../../../worker/js/dist/wire/writer.js";

const hex = (text) => Buffer.from(text.replaceAll(" ", ""), "hex");
const decode = (text) => decodeFrame(new Reader(hex(text)));
const packet = { text: "2[]", attachments: [hex("ff")] };
const PACKET = "00000003 325b5d 00000001 00000001 ff";

test("outbound frames have the specified bytes", () => {
  assert.deepEqual(frames.ping(), hex("00000001 56"));
  assert.deepEqual(frames.write(2 ** 32 + 2, 1, packet), hex(`0000001a 44 0000000100000002 01 ${PACKET}`));
  assert.deepEqual(frames.join(1, "/", ["é"]), hex("00000018 46 0000000000000001 00000001 2f 00000001 00000002 c3a9"));
  assert.deepEqual(
    frames.broadcast({ namespace: "/", rooms: ["a"], except: [] }, 2, packet),
    hex(`0000002c 49 00000001 2f 00000001 00000001 61 00000000 02 0000000000000000 ${PACKET}`),
  );
  assert.deepEqual(frames.relay("", packet), hex(`00000019 51 00000000 00000010 ${PACKET}`));
});

test("inbound frames are decoded from the specified bytes", () => {
  assert.deepEqual(decode(`05 001fffffffffffff ${PACKET}`), { kind: "data", conn: 2 ** 53 - 1, packet, size: 25 });
  assert.deepEqual(decode("0d 00000009 00000002 7b7d"), { kind: "reply", request: 9, body: {} });
  assert.deepEqual(decode(`0f 00000001 00000002 7b7d 00000001 0000000000000002 0000000000000003 ${PACKET}`), {
    kind: "history",
    request: 1,
    body: {},
    events: [{ offset: 2, time: 3, packet }],
  });
});

test("malformed frames are refused", () => {
  assert.throws(() => decode(""), /truncated/);
  assert.throws(() => decode("63"), /unknown frame kind 99/);
  assert.throws(() => decode("11 00"), /trailing bytes/);
  assert.throws(() => decode("12 00000005 61"), /truncated/);
  assert.throws(() => decode("09 0000000000000001 00000000 ffffffff"), /truncated/);
  assert.throws(() => decode("01 00000004 6e756c6c"), /not an object/);
  const splitter = new Splitter();
  splitter.push(hex("10000001"));
  assert.throws(() => splitter.next(), /too large/);
});

test("frames of every size survive slab changes and any split into chunks", () => {
  const writer = new Writer();
  const texts = [0, 1, 1024, 1025, 20_000, 21_840, 70_000, 3, 300_000, 5].map((length) => "€".repeat(length));
  const stream = Buffer.concat(
    texts.map((text) =>
      writer
        .begin(12)
        .str("w")
        .nestedPacket({ ...packet, text })
        .finish(),
    ),
  );
  for (const size of [3, 1000, 65_536, stream.length]) {
    const splitter = new Splitter();
    const found = [];
    for (let at = 0; at < stream.length; at += size) {
      splitter.push(stream.subarray(at, at + size));
      for (let reader; (reader = splitter.next());) found.push(new Reader(decodeFrame(reader).bytes).packet().text);
    }
    assert.deepEqual(found, texts);
  }
});

test("a numbered frame of any size follows its position, and later frames do not overwrite it", () => {
  const writes = [0, 40_000, 40_000, 300_000, 1].map((size) =>
    frames.write(1, 0, { ...packet, text: "x".repeat(size) }),
  );
  assert.deepEqual(
    writes.map((frame) => frames.at(2 ** 32 + 2 ** 31, frame)),
    writes.map((frame) => Buffer.concat([hex("00000009 5b 0000000180000000"), frame])),
  );
  assert.equal(new Reader(hex("0000000180000000")).u64(), 2 ** 32 + 2 ** 31);
});

test("values keep their binary parts", () => {
  const value = { list: [hex("01"), null, { deep: hex("0203") }], text: "a,b" };
  assert.deepEqual(argumentsOf(encodeValue(value)), [value]);
  assert.deepEqual(argumentsOf(encodeValue(new Uint8Array([1, 2, 3]).subarray(1))), [hex("0203")]);
});

test("a packet's header is read", () => {
  assert.deepEqual(["0", '2["/a,"]', "1/a", "512-/a-b,7[]"].map(namespaceOf), ["/", "/", "/a", "/a-b"]);
  assert.equal(attachmentCount("512-/a,7[]"), 12);
});
