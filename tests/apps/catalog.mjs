// The applications. Each has a folder of its name, with its server and with its users in `users.mjs`.

import { fileURLToPath } from "node:url";

/**
 * @typedef {object} Application
 * @property {string} title Its name in the manual's table.
 * @property {string[]} needs What `cargo xtask trial apps` installs: `npm FOLDER`, `python FOLDER` or `chromium`.
 * @property {boolean} [hasLines] Whether the application can also run without `starling start`, as a worker of a
 *   separate node, with the setup code from the manual. The trial calls that the mode `line`.
 * @property {(port: number, data: string) => {command: string[], env?: Record<string, string>}} process
 * @property {string} [page] A path that the application serves only once it is ready. Without one, any HTTP response
 *   counts as ready.
 * @property {Record<string, string>} [settings] The variables that a separate node needs for this application.
 */

/** The absolute path of a file in this folder. */
export const pathOf = (/** @type {string} */ name) => fileURLToPath(new URL(name, import.meta.url));

/** @returns {Application} */
const nodeJs = (title) => ({ title, needs: ["npm ."], hasLines: true, process: () => ({ command: [process.execPath, "server.mjs"] }) });

function python(name) {
  const variable = `${name.toUpperCase()}_PYTHON`;
  if (!process.env[variable]) throw new Error(`set ${variable} to an interpreter that has the packages of ${name}/requirements.txt`);
  return process.env[variable];
}

/** @type {Record<string, Application>} */
export const APPLICATIONS = {
  feathers: nodeJs("Feathers"),
  boardgame: nodeJs("boardgame.io"),
  yjs: nodeJs("y-socket.io"),
  nest: nodeJs("NestJS"),
  flask: {
    title: "Flask-SocketIO",
    needs: ["npm .", "python flask"],
    hasLines: true,
    process: () => ({ command: [python("flask"), "-m", "gunicorn", "app:app"] }),
  },
  chainlit: {
    title: "Chainlit",
    needs: ["python chainlit", "chromium"],
    hasLines: true,
    process: (port, data) => ({
      command: [python("chainlit"), "-m", "chainlit", "run", "app.py", "--headless", "--host", "127.0.0.1", "--port", String(port)],
      env: { CHAINLIT_APP_ROOT: data, TRACELOOP_TELEMETRY: "false", OTEL_SDK_DISABLED: "true" },
    }),
    settings: { STARLING_SOCKETIO__PATH: "/ws/socket.io" },
  },
  "node-red": {
    title: "Node-RED's dashboard",
    needs: ["npm node-red", "chromium"],
    process: () => ({ command: [process.execPath, "node_modules/node-red/red.js", "--no-telemetry", "--settings", pathOf("node-red/settings.cjs")] }),
    page: "/dashboard/_setup",
  },
};
