// Starts Sentry with tracing. It sends its events to the test's server at COLLECTOR_URL.

const { host } = new URL(process.env.COLLECTOR_URL);
require("@sentry/node").init({ dsn: `http://key@${host}/1`, tracesSampleRate: 1 });
