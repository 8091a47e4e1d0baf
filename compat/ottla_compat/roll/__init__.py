"""KRaft clusters of Apache Kafka, rolled to Ottla and back by `ottla migrate roll`."""
