"""Suite `bad-input`: malformed and hostile requests."""
