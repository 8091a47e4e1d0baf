"""Suite `connect`: Kafka Connect."""
