# Three nodes, each a broker and a controller (docs/guide/containers.md):
#
#   docker compose -f deploy/compose/three-nodes.yaml up --detach --wait
#
# Clients on the host connect to localhost:9092,localhost:9192,localhost:9292, and those in other containers
# to ottla-1:9092,ottla-2:9092,ottla-3:9092.
name: ottla-three-nodes

x-node: &node
  image: ottla
  restart: unless-stopped
  stop_grace_period: 1m

x-environment: &environment
  # A cluster forms only if all of these nodes are running and empty. A node that has lost its volume joins
  # the others, or waits for them.
  OTTLA_JOIN: ottla-1:9092,ottla-2:9092,ottla-3:9092
  # A client connects to the address that its listener advertises, so each network needs a listener.
  KAFKA_LISTENERS: PLAINTEXT://:9092,CONTROLLER://:9093,HOST://:19092
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,HOST:PLAINTEXT
  KAFKA_OTTLA_REGISTRY_LISTENER: 0.0.0.0:8081
  # For a node, a browser on the host is another machine. This lets it read records without a login.
  KAFKA_OTTLA_HTTP_OPEN_CONSOLE_ENABLE: "true"

# The brokers, consoles and registries require no login, so their ports admit only this machine.
services:
  ottla-1:
    <<: *node
    hostname: ottla-1
    environment:
      <<: *environment
      KAFKA_NODE_ID: 1
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://ottla-1:9092,HOST://localhost:9092
    ports: ["127.0.0.1:9092:19092", "127.0.0.1:9404:9404", "127.0.0.1:8081:8081"]
    volumes: ["data-1:/var/lib/kafka/data"]

  ottla-2:
    <<: *node
    hostname: ottla-2
    environment:
      <<: *environment
      KAFKA_NODE_ID: 2
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://ottla-2:9092,HOST://localhost:9192
    ports: ["127.0.0.1:9192:19092", "127.0.0.1:9405:9404", "127.0.0.1:8181:8081"]
    volumes: ["data-2:/var/lib/kafka/data"]

  ottla-3:
    <<: *node
    hostname: ottla-3
    environment:
      <<: *environment
      KAFKA_NODE_ID: 3
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://ottla-3:9092,HOST://localhost:9292
    ports: ["127.0.0.1:9292:19092", "127.0.0.1:9406:9404", "127.0.0.1:8281:8081"]
    volumes: ["data-3:/var/lib/kafka/data"]

volumes:
  data-1:
  data-2:
  data-3:
