// Update checks, telemetry and module installation are disabled.
module.exports = {
  uiHost: process.env.ADDRESS,
  uiPort: 1880,
  flowFile: `${__dirname}/flows.json`,
  readOnly: true,
  disableEditor: true,
  credentialSecret: false,
  telemetry: { enabled: false, updateNotification: false },
  externalModules: {
    autoInstall: false,
    palette: { allowInstall: false },
    modules: { allowInstall: false },
  },
};
