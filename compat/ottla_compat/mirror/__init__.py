"""Mirrors of Apache Kafka clusters."""
