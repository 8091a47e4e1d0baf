"""Compatibility tests that run third-party clients, Kafka's tools and Apache Kafka against Ottla."""
