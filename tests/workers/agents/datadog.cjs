// Starts dd-trace. It sends its traces to the test's server at COLLECTOR_URL, and nothing else anywhere.

const collector = new URL(process.env.COLLECTOR_URL);
Object.assign(process.env, {
  DD_TRACE_AGENT_URL: collector.origin,
  DD_DOGSTATSD_HOST: collector.hostname,
  DD_DOGSTATSD_PORT: collector.port,
  DD_INSTRUMENTATION_TELEMETRY_ENABLED: "false",
  DD_REMOTE_CONFIGURATION_ENABLED: "false",
  DD_CRASHTRACKING_ENABLED: "false",
  DD_FEATURE_FLAGS_ENABLED: "false",
  DD_TRACE_STARTUP_LOGS: "false",
});
require("dd-trace").init();
