// What the Node.js applications add to run as several instances.
//
// Feathers and boardgame.io emit to each socket themselves, so no Socket.IO adapter can reach their other instances.
// They need Redis channels of their own, also on the mesh.

/** Connects a publisher and a subscriber. @param {string} url */
async function connectPair(url) {
  const { createClient } = await import("redis");
  // By default, a command that waits for five seconds would end a server that is only late.
  const connect = () => createClient({ url, commandOptions: { timeout: undefined } }).connect();
  return Promise.all([connect(), connect()]);
}

/** The server's options for the Redis adapter, unless the deployment has no adapter. */
export async function adapterOptions() {
  if (!process.env.ADAPTER_URL) return {};
  const { createAdapter } = await import("@socket.io/redis-adapter");
  return { adapter: createAdapter(...(await connectPair(process.env.ADAPTER_URL))) };
}

/**
 * Makes every instance emit the `created` events of a Feathers service.
 * @param {import("node:events").EventEmitter & {hooks: (hooks: object) => void}} service
 */
export async function shareCreated(service) {
  const [publisher, subscriber] = await connectPair(process.env.REDIS_URL);
  await subscriber.subscribe("created", (text) => service.emit("created", JSON.parse(text)));
  const publish = (/** @type {{event: string | null, result: unknown}} */ context) => {
    context.event = null;
    void publisher.publish("created", JSON.stringify(context.result));
  };
  service.hooks({ after: { create: [publish] } });
}

/** The `pubSub` of boardgame.io, with a channel for each match. */
export async function matchChannels() {
  const [publisher, subscriber] = await connectPair(process.env.REDIS_URL);
  /** Messages still arrive until Redis has confirmed an unsubscription. @type {Map<string, (payload: unknown) => void>} */
  const receivers = new Map();
  const deliver = (/** @type {string} */ text, /** @type {string} */ channel) => receivers.get(channel)?.(JSON.parse(text));
  return {
    /** @param {string} channel @param {unknown} payload */
    publish(channel, payload) {
      void publisher.publish(channel, JSON.stringify(payload));
    },
    /** @param {string} channel @param {(payload: unknown) => void} receive */
    subscribe(channel, receive) {
      receivers.set(channel, receive);
      void subscriber.subscribe(channel, deliver);
    },
    /** @param {string} channel */
    unsubscribeAll(channel) {
      receivers.delete(channel);
      // For each `sync`, boardgame.io unsubscribes and at once subscribes again. Redis would drop messages in between.
      setImmediate(() => receivers.has(channel) || subscriber.unsubscribe(channel));
    },
  };
}
