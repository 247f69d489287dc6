# Three independent lock servers for local development.
x-server: &server
  image: valkey/valkey:9
  command: valkey-server --appendonly yes --appendfsync always --maxmemory-policy noeviction

services:
  lock-1:
    <<: *server
    ports: ["127.0.0.1:7001:6379"]
  lock-2:
    <<: *server
    ports: ["127.0.0.1:7002:6379"]
  lock-3:
    <<: *server
    ports: ["127.0.0.1:7003:6379"]
