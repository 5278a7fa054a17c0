// Generates the input of one session, in the forms that client libraries, JSON writers and base64 encoders produce.

/** @typedef {import("./random.mjs").Random} Random */
/**
 * @typedef {object} Session
 * @property {3 | 4} revision The Engine.IO revision.
 * @property {"polling" | "websocket" | "upgrade"} transport
 * @property {string} path
 * @property {string[]} query The application's parameters, as they are sent.
 * @property {string[]} headers Further header lines.
 * @property {string} namespace
 * @property {string} connect The CONNECT packet.
 * @property {(string | Buffer)[]} packets Engine.IO packets in text form, or attachments.
 */

const PRINTABLE = Array.from({ length: 94 }, (_, index) => String.fromCharCode(33 + index));
const WORDS = ["", "a", " ", "é", "日本語", "😀", '"', "\\", "/", "\n", "\0", "\x1e", "\x7f", "\u2028", "\ufeff", "b4", "12:4", "[{"];
const NUMBERS = ["0", "-0", "7", "-1.50", "1e3", "1E+2", "2.5e-7", "1e999", "9007199254740993", "123456789012345678901234567890"];
const PARAMETERS = ['user={"id":7,"tags":["a"]}', "name=<ann>", "q=a+b%20c", "p=100%", "x=%zz", "flag", "=", "", "a[]=1&a[]=2", "u=%E6%97%A5"];
const HEADERS = [
  'Cookie: a="b c"; user={"id":7}',
  "Cookie: city=Köln",
  "Authorization: Bearer a.b.c",
  "X-Empty:",
  "x-spaced: \t a  b \t",
  "X_Under_Score: 1",
  "User-Agent: okhttp/4.12.0",
  "Accept: */*",
  `X-Long: ${"x".repeat(3_000)}`,
];

/** JSON white space, mostly none. @param {Random} random */
const space = (random) => (random.oneIn(6) ? random.pick([" ", "\n  ", "\r\n", "\t"]) : "");

/** A JSON string as JavaScript, Python or PHP writes it. @param {Random} random @param {string} text */
function quote(random, text) {
  const escape = (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`;
  const json = JSON.stringify(text);
  return random.pick([json, json.replace(/[^ -~]/g, escape), json.replaceAll("/", "\\/")]);
}

/** @param {Random} random */
const words = (random) => random.list(4, () => random.pick(WORDS)).join("");

/** @param {Random} random @param {string} brackets @param {string[]} items */
const enclose = (random, [open, close], items) => open + items.map((item) => space(random) + item).join(",") + space(random) + close;

/** @param {Random} random @param {number} depth @param {Buffer[]} [attachments] Receives the binary values. */
function object(random, depth, attachments) {
  const member = () => `${quote(random, words(random))}:${space(random)}${value(random, depth - 1, attachments)}`;
  return enclose(random, "{}", random.list(3, member));
}

/** The JSON text of any value. @param {Random} random @param {number} depth @param {Buffer[]} [attachments] */
function value(random, depth, attachments) {
  const kind = random.below(depth > 0 ? 8 : 6);
  if (kind === 7) return object(random, depth, attachments);
  if (kind === 6) return enclose(random, "[]", random.list(3, () => value(random, depth - 1, attachments)));
  if (kind >= 4 && attachments?.length < 10) {
    const num = attachments.push(random.bytes(random.pick([0, 1, 2, 3, 56, 57, 58, 114, 1_000, 20_000]))) - 1;
    return enclose(random, "{}", random.shuffle(['"_placeholder":true', `"num":${num}`]));
  }
  if (kind === 0) return random.pick(NUMBERS);
  if (kind === 1) return random.pick(["null", "true", "false", '"\\ud83d"']);
  return quote(random, words(random).repeat(random.oneIn(20) ? 500 : 1));
}

/** @param {Random} random @param {Buffer} data @returns {string} */
export function base64(random, data) {
  const text = data.toString("base64");
  return random.pick([
    text,
    text.replace(/.{1,76}/g, "$&\n"), // Android
    text.replace(/.{76}(?=.)/g, "$&\r\n"), // MIME
    text.replace(/.{1,64}/g, "$&\r\n"), // PEM
    text.replaceAll("=", ""),
    data.toString("base64url"),
  ]);
}

/** One event with its attachments. @param {Random} random @param {string} prefix The namespace and its comma. */
function event(random, prefix) {
  const attachments = [];
  const name = random.oneIn(8) ? random.pick(["0", "42", "1.5"]) : quote(random, random.pick(["message", "room:join", words(random)]));
  const json = enclose(random, "[]", [name, ...random.list(3, () => value(random, 3, attachments))]);
  const id = random.oneIn(2) ? `${space(random)}${random.pick(["0", "007", "12", "4294967296", "9007199254740991"])}` : "";
  const type = attachments.length > 0 ? `5${attachments.length}-` : "2";
  return [`4${type}${prefix}${id}${json}${space(random)}`, ...attachments];
}

/** @param {Random} random @returns {Session} */
export function generate(random) {
  const revision = random.oneIn(4) ? 3 : 4;
  const namespace = random.pick(["/", "/", "/chat", "/a/b-c_d"]);
  const prefix = namespace === "/" ? random.pick(["", "", "/,"]) : `${namespace},`;
  const auth = revision === 4 && random.oneIn(2) ? object(random, 2) : "";
  const punctuation = () => `v=${random.list(12, () => random.pick(PRINTABLE)).join("").replace(/[#&]/g, "")}`;
  return {
    revision,
    transport: random.pick(["polling", "polling", "websocket", "upgrade"]),
    path: random.pick(["/socket.io/", "/socket.io/", "/socket.io//", "/socket.io/tenant/7", "/socket.io/<a>`/"]),
    query: random.list(3, () => (random.oneIn(2) ? random.pick(PARAMETERS) : punctuation())),
    headers: random.list(3, () => random.pick(HEADERS)),
    namespace,
    connect: `40${prefix}${space(random)}${auth}`,
    packets: random.list(8, () => event(random, prefix)).flat(),
  };
}
