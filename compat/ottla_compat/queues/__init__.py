"""Delays, backoff, per-key order, expiry and conditional append, with unchanged clients."""
