"""Suite `compaction`: the log cleaner compared with Apache Kafka's."""
