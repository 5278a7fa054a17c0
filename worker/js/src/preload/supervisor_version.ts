// Ends a process whose supervisor is too old for this package, before the application can listen.
//
// Invariant: this file imports nothing, and also runs on Node.js 12.

const TOO_OLD =
  "error: this starling-worker needs `starling start` of version 0.8.0 or later: upgrade Starling, and replace " +
  "`starling run` with `starling start`";

export function refuseOldSupervisor(): void {
  const { STARLING_RUN: control, STARLING_RUN_SETTINGS: settings = "" } = process.env;
  if (!control || settings.split(",").includes("placement")) return;
  console.error(TOO_OLD);
  process.exit(1);
}
