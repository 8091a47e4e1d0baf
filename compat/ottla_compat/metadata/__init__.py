"""Suite `metadata`: metadata log compatibility."""
