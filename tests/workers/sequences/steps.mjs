// Generates the requests and packets of one session, in an order that a stock server may or may not accept.

/** @typedef {import("../differential/random.mjs").Random} Random */
/** @typedef {string | Buffer} Packet Text, or an attachment. */
/** @typedef {[action: keyof import("./player.mjs").Player, ...packets: Packet[]]} Step */

const NAMESPACES = ["/", "/a"];
/** A namespace that no sequence disconnects from, so an event for it is valid however late its POST ends. */
const KEPT = "/kept";
/** Engine.IO packets that are invalid at the points where a sequence sends them. */
const MISPLACED = ["3", "3probe", "5", "6", "0", "2", "2probe"];

const prefix = (namespace) => (namespace === "/" ? "" : `${namespace},`);

class Generator {
  /** @type {Step[]} */
  steps = [];
  #random;
  #isPython;
  #joined = new Set();
  /**
   * Generated packets that are left for a later step. This lets a binary attachment travel in another request, or on
   * another transport, than its event.
   */
  #unsent = [];
  #events = 0;
  #hasWebSocket = false;
  #hasCandidate = false;
  #hasOpenPost = false;

  /** @param {Random} random @param {boolean} isPython */
  constructor(random, isPython) {
    [this.#random, this.#isPython] = [random, isPython];
    this.#hasWebSocket = random.oneIn(5);
    this.steps.push([this.#hasWebSocket ? "openWithWebSocket" : "openWithPolling"]);
  }

  add() {
    const random = this.#random;
    if (this.#hasOpenPost && !this.#dares(this.#isPython && random.oneIn(2))) this.#endPost();
    else if (random.oneIn(2)) this.#send();
    else if (this.#hasWebSocket) this.steps.push([random.pick(["poll", "postPong", "openSecondWebSocket"])]);
    else if (this.#hasCandidate && !random.oneIn(4)) this.#continueUpgrade();
    else this.#request();
  }

  end() {
    if (this.#hasOpenPost) this.#endPost();
    if (this.#unsent.length > 0) this.steps.push(["send", ...this.#unsent]);
    if (this.#hasCandidate) this.steps.push([this.#random.pick(["upgrade", "abandonCandidate"])]);
    const ending = this.#random.pick(["confirm", "confirm", "confirm", "leave", "hangUp"]);
    return [...this.steps, [ending]];
  }

  #send() {
    const count = this.#random.pick([1, 1, 1, 2, 4]);
    const hasConnect = () => this.#unsent.some((packet) => String(packet).startsWith("40"));
    while (this.#unsent.length < count && (!hasConnect() || this.#dares(this.#isPython))) this.#unsent.push(...this.#packets());
    this.steps.push(["send", ...this.#unsent.splice(0, count)]);
  }

  /** Whether to take a step: always if the stock server should accept it, and otherwise one time in ten. */
  #dares(isAccepted) {
    return isAccepted || this.#random.oneIn(10);
  }

  #packets() {
    const random = this.#random;
    const namespace = random.pick(NAMESPACES);
    const to = prefix(namespace);
    const accepted = this.#isPython ? (this.#hasWebSocket ? MISPLACED.length : 3) : 5;
    if (random.oneIn(6)) return [random.pick(this.#dares(false) ? MISPLACED : MISPLACED.slice(0, accepted))];
    if (random.oneIn(20)) return [random.pick(["40/unknown,", "40/refused,", this.#dares(this.#isPython) ? `44${to}{}` : "3"])];
    if (this.#joined.has(namespace) === random.oneIn(this.#isPython ? 6 : 40)) {
      this.#joined.add(namespace);
      return [`40${to}`];
    }
    const number = ++this.#events;
    const event = `42${to}${random.pick(["", number])}["note",${number}]`;
    const upload = [`451-${to}["note",${number},{"_placeholder":true,"num":0}]`, Buffer.from([number])];
    const packets = random.pick([[event], [event], [event], upload, [`43${to}77[]`], [`41${to}`], [`41${to}`, event]]);
    if (packets[0] === `41${to}`) this.#joined.delete(namespace);
    return packets;
  }

  #request() {
    const action = this.#random.pick(["poll", "poll", "openCandidate", "openCandidate", "openCandidate", "beginPost", "other"]);
    if (action === "openCandidate" && !this.#hasCandidate) {
      this.#hasCandidate = true;
      this.steps.push([action]);
    } else if (action === "beginPost" && !this.#hasOpenPost && this.#unsent.length === 0) {
      if (!this.#joined.has(KEPT)) this.steps.push(["send", `40${KEPT},`]);
      this.#joined.add(KEPT);
      this.#hasOpenPost = true;
      this.steps.push([action]);
    } else if (action === "other") {
      // Overlap two polls only for Python. Whether Node.js's engine.io accepts the second depends on whether it has
      // already replied to the first.
      this.steps.push([this.#random.pick(["put", this.#dares(this.#isPython) ? "send" : "put", this.#isPython ? "pollAgain" : "poll"])]);
    } else {
      this.steps.push(["poll"]);
    }
  }

  #endPost() {
    if (this.#unsent.length > 0) this.steps.push(["send", ...this.#unsent.splice(0)]);
    this.#hasOpenPost = false;
    this.steps.push(["endPost", `42${KEPT},["note",${++this.#events}]`]);
  }

  #continueUpgrade() {
    const random = this.#random;
    const isProbed = this.steps.findLast(([action]) => ["probe", "openCandidate"].includes(action))[0] === "probe";
    const usual = isProbed ? "upgrade" : "probe";
    const action = random.pick([usual, usual, usual, usual, "probe", "upgrade", "abandonCandidate", "spoilCandidate"]);
    if (action !== usual && this.#isPython && !this.#dares(false)) return;
    this.#hasCandidate = action === "probe";
    this.#hasWebSocket = action === "upgrade";
    this.steps.push(action === "spoilCandidate" ? [action, random.pick(["2", "3", "40", "6"])] : [action]);
  }
}

/**
 * @param {Random} random
 * @param {boolean} isPython Selects the stock server. Steps that it would refuse are rare, so that most sequences are long.
 * @returns {Step[]}
 */
export function generate(random, isPython) {
  const generator = new Generator(random, isPython);
  for (let left = 2 + random.below(14); left > 0; left--) generator.add();
  return generator.end();
}
