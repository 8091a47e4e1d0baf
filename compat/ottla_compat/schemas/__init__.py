"""The schema registry with unchanged serializers, Java's Avro, and faults."""
