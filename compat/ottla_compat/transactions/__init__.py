"""Suite `transactions`: transactions and exactly-once processing."""
