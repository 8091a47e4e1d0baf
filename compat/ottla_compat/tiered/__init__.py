"""Tiered storage (KIP-405): Apache Kafka and Ottla each serve what the other uploaded."""
