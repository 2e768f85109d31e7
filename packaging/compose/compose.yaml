# Cleave with its state in Postgres and its queues in Redis. docs/install.md has all steps.
#
# The variables come from the environment, or from a file `.env` in this folder. The passwords become parts of URLs, so
# use only letters and digits: openssl rand -hex 32
name: cleave

services:
  cleave:
    image: ${CLEAVE_IMAGE:?set it to the image of a release}
    command: ["up", "--config", "/etc/cleave/cleave.toml"]
    environment:
      # The network of these containers does not leave the machine, and the image of Postgres has no certificate.
      POSTGRES_URL: postgres://cleave:${POSTGRES_PASSWORD:?set it to a password}@postgres/cleave?sslmode=disable
      REDIS_URL: redis://:${REDIS_PASSWORD:?set it to a password}@redis
      CLEAVE_STORE_SECRET: ${CLEAVE_STORE_SECRET:?set it to at least 32 characters}
    ports:
      # The web UI and the API, with HTTPS and an access token.
      - 127.0.0.1:7070:7070
      # Requests to the handlers.
      - 127.0.0.1:8080:8080
    volumes:
      - ./cleave.toml:/etc/cleave/cleave.toml:ro
      - cleave:/data
    tmpfs:
      - /tmp
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    depends_on:
      postgres:
        condition: service_healthy
      redis:
        condition: service_healthy
    healthcheck:
      # The image has neither a shell nor curl. This command fails if the API does not answer.
      test: ["CMD", "cleave", "ls", "nodes"]
      interval: 10s
      timeout: 5s
      start_period: 1m
    # Cleave first finishes its requests and the attempts of its queues.
    stop_grace_period: 1m
    restart: unless-stopped

  # With its defaults, Postgres writes each commit to the disk.
  postgres:
    image: postgres:17
    environment:
      POSTGRES_USER: cleave
      POSTGRES_DB: cleave
      POSTGRES_PASSWORD: ${POSTGRES_PASSWORD:?set it to a password}
    volumes:
      - postgres:/var/lib/postgresql/data
    healthcheck:
      # Over TCP, because the temporary server that creates the database already answers on the Unix socket.
      test: ["CMD", "pg_isready", "--host", "127.0.0.1", "--username", "cleave"]
      interval: 5s
      timeout: 5s
      start_period: 1m
    restart: unless-stopped

  redis:
    image: redis:7
    # Cleave does not start with a server that can lose or evict an accepted message.
    command:
      - redis-server
      - --appendonly
      - "yes"
      - --appendfsync
      - always
      - --maxmemory-policy
      - noeviction
      - --requirepass
      - ${REDIS_PASSWORD:?set it to a password}
    environment:
      REDISCLI_AUTH: ${REDIS_PASSWORD:?set it to a password}
    volumes:
      - redis:/data
    healthcheck:
      # Without `-e`, an error such as LOADING would count as success.
      test: ["CMD", "redis-cli", "-e", "ping"]
      interval: 5s
      timeout: 5s
      start_period: 1m
    restart: unless-stopped

volumes:
  cleave:
  postgres:
  redis:
