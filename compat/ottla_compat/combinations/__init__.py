"""Queues and mirrors, combined with the other features."""
