# Without `default_config` there is no cloud, no discovery and no update check.
http:
  server_port: 8123
