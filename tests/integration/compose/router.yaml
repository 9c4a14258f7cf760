# What the other files lack: a setting of the kernel, and a health check with a password.
services:
  router:
    image: pihole/pihole:2025.03.0
    sysctls: { net.ipv4.ip_forward: 1 }
    environment:
      WEB_PASSWORD: ${STORE_PASSWORD}
    healthcheck:
      test: 'test -n "$$WEB_PASSWORD"'
