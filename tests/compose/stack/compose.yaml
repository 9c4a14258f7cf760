# An ordinary stack, with nothing in it that is written for Tutti.
services:
  db:
    image: ${REGISTRY}/postgres:1
    restart: unless-stopped
    environment:
      POSTGRES_PASSWORD: ${DB_PASSWORD}
    volumes:
      - db:/var/lib/postgresql/data
      - ./initdb:/docker-entrypoint-initdb.d
    healthcheck:
      test: pg_isready -h 127.0.0.1
      interval: 1s
      retries: 60

  migrate:
    image: ${REGISTRY}/postgres:1
    command: psql -h db -U postgres -v ON_ERROR_STOP=1 -f /migrations/units.sql
    environment:
      PGPASSWORD: ${DB_PASSWORD}
    volumes:
      - ./migrations:/migrations:ro
    depends_on:
      db:
        condition: service_healthy

  broker:
    image: ${REGISTRY}/mosquitto:1
    restart: unless-stopped
    volumes:
      - ./mosquitto/config:/mosquitto/config
      - ./mosquitto/data:/mosquitto/data

  app:
    image: ${REGISTRY}/app:1
    restart: unless-stopped
    environment:
      DATABASE_URL: postgresql://postgres:${DB_PASSWORD}@db/postgres
      MQTT_HOST: broker
    depends_on:
      migrate:
        condition: service_completed_successfully
      broker:
        condition: service_started

  web:
    image: ${REGISTRY}/nginx:1
    restart: unless-stopped
    ports:
      - "8080:80"
    volumes:
      - ./nginx/default.conf:/etc/nginx/conf.d/default.conf:ro
    depends_on:
      - app

volumes:
  db:
