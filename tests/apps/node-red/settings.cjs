// Node-RED without its editor, on loopback, and with nothing that it would send to or load from the internet.

module.exports = {
  uiHost: "127.0.0.1",
  uiPort: Number(process.env.PORT),
  userDir: process.env.DATA,
  flowFile: require("node:path").join(__dirname, "flows.json"),
  readOnly: true,
  credentialSecret: false,
  httpAdminRoot: false,
  telemetry: { enabled: false, updateNotification: false },
  externalModules: { autoInstall: false, palette: { allowInstall: false }, modules: { allowInstall: false } },
};
