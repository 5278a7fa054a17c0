// A service of application.cjs with the database of its adapter, and the emitter with which a job uses that database.

import { chmodSync, mkdtempSync, readdirSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { Emitter as PostgresEmitter } from "@socket.io/postgres-emitter";
import { Emitter as RedisEmitter } from "@socket.io/redis-emitter";
import pg from "pg";
import { Service } from "../../support/service/service.mjs";
import { streamsJob } from "./streams_job.mjs";

/** @typedef {RedisEmitter | PostgresEmitter | ReturnType<typeof streamsJob>} Job */

const APPLICATION = fileURLToPath(new URL("application.cjs", import.meta.url));
const POSTGRES = "/usr/lib/postgresql";

/**
 * @param {import("node:test").TestContext} test @param {Record<string, string>} env for all instances
 * @returns {Promise<{ service: Service, job: Job }>}
 */
export async function createService(test, env) {
  const service = new Service({ command: [process.execPath, APPLICATION], port: 3000, readyPath: "/", env }, { test });
  if (env.ADAPTER?.startsWith("postgres")) return { service, job: new PostgresEmitter(await startPostgres(service)) };
  await service.startRedis();
  const client = await service.redisClient();
  return { service, job: env.ADAPTER?.startsWith("streams") ? streamsJob(client) : new RedisEmitter(client) };
}

/** Later instances receive `POSTGRES_URL`. @param {Service} service @returns {Promise<pg.Pool>} */
async function startPostgres(service) {
  // Postgres refuses to run as root, so it needs a folder that another user can reach.
  const folder = mkdtempSync(join(tmpdir(), "starling-postgres-"));
  chmodSync(folder, 0o777);
  service.defer(() => rmSync(folder, { recursive: true, force: true }));
  const machine = await service.machine("postgres");
  const script = `initdb --no-sync --auth trust data && echo 'host all all all trust' >> data/pg_hba.conf &&
    exec postgres -D data -F -h '*' -k '' -c dynamic_shared_memory_type=mmap`;
  const env = { PATH: `${POSTGRES}/${readdirSync(POSTGRES).at(-1)}/bin:${process.env.PATH}`, LC_ALL: "C" };
  const asUser = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"];
  const server = service.launch(machine, [...asUser, "sh", "-c", script], { cwd: folder, env });
  service.defer(() => server.stop("SIGINT"));
  await server.printed(/ready to accept/);
  const connectionString = (service.release.env.POSTGRES_URL = `postgres://postgres@${machine.address}/postgres`);
  const pool = new pg.Pool({ connectionString }).on("error", () => {});
  service.defer(() => pool.end());
  await pool.query("CREATE TABLE socket_io_attachments (id bigserial, created_at timestamptz DEFAULT now(), payload bytea)");
  return pool;
}
