"""Suite `share`: share groups."""
