"""Suite `tools`: Kafka's command-line tools."""
