"""Suite `mixed`: Ottla and Apache Kafka nodes in one cluster."""
