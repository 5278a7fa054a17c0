// The adapters of the test application. Each function connects, and returns the argument of `io.adapter`.

const { REDIS_URL, POSTGRES_URL } = process.env;

const nodeRedis = () => require("redis").createClient({ url: REDIS_URL }).connect();
const ioredis = async () => new (require("ioredis").Redis)(REDIS_URL);
const pool = () => new (require("pg").Pool)({ connectionString: POSTGRES_URL });

/** @typedef {() => Promise<object>} Connect */

/** @param {Connect} connect */
const redis = async (connect) => require("@socket.io/redis-adapter").createAdapter(await connect(), await connect());
/** @param {Connect} connect */
const sharded = async (connect) => require("@socket.io/redis-adapter").createShardedAdapter(await connect(), await connect());
/** @param {Connect} connect */
const streams = async (connect) => require("@socket.io/redis-streams-adapter").createAdapter(await connect());

/** Makes the next `require` load a second copy, as if the application had another version. */
function forgetBaseClass() {
  for (const file of Object.keys(require.cache)) if (file.includes("/socket.io-adapter/")) delete require.cache[file];
}

module.exports = {
  redis: () => redis(ioredis),
  "redis with node-redis": () => redis(nodeRedis),
  sharded: () => sharded(ioredis),
  "sharded with node-redis": () => sharded(nodeRedis),
  streams: () => streams(ioredis),
  "streams with node-redis": () => streams(nodeRedis),
  cluster: () => require("@socket.io/cluster-adapter").createAdapter(),
  postgres: () => require("@socket.io/postgres-adapter").createAdapter(pool()),
  // Later versions ignore the messages of @socket.io/postgres-emitter, which name no namespace.
  "postgres 0.3": () => require("postgres-adapter-0.3").createAdapter(pool()),
  async copy() {
    forgetBaseClass();
    const factory = await redis(ioredis);
    forgetBaseClass();
    return factory;
  },
  async subclass() {
    const clients = [await ioredis(), await ioredis()];
    return class MutingAdapter extends require("@socket.io/redis-adapter").RedisAdapter {
      constructor(namespace) {
        super(namespace, ...clients);
      }

      apply(options, callback) {
        super.apply(options, (socket) => socket.handshake.auth.muted || callback(socket));
      }
    };
  },
};
