# One node (docs/guide/containers.md):
#
#   docker compose -f deploy/compose/one-node.yaml up --detach --wait
#
# Clients on the host connect to localhost:9092, and those in other containers to ottla:9092.
name: ottla-one-node

services:
  ottla:
    image: ottla
    hostname: ottla
    restart: unless-stopped
    stop_grace_period: 1m
    environment:
      # A client connects to the address that its listener advertises, so each network needs a listener.
      KAFKA_LISTENERS: PLAINTEXT://:9092,CONTROLLER://:9093,HOST://:19092
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://ottla:9092,HOST://localhost:9092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,HOST:PLAINTEXT
      KAFKA_OTTLA_REGISTRY_LISTENER: 0.0.0.0:8081
      # For the node, a browser on the host is another machine. This lets it read records without a login.
      KAFKA_OTTLA_HTTP_OPEN_CONSOLE_ENABLE: "true"
    # The broker, the console and the registry require no login, so only this machine may connect.
    ports: ["127.0.0.1:9092:19092", "127.0.0.1:9404:9404", "127.0.0.1:8081:8081"]
    volumes: ["data:/var/lib/kafka/data", "tables:/var/lib/kafka/data-tables"]

volumes:
  data:
  tables:
