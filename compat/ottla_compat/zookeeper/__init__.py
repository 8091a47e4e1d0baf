"""The takeover of ZooKeeper-mode Kafka clusters, and the rollback."""
