"""Suite `limits`: connection and memory limits."""
