"""Suite `streams`: Kafka Streams."""
