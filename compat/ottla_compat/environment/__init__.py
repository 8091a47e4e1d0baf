"""Nodes that are configured by the environment variables of Kafka's container images."""
