"""Suite `groups`: consumer groups."""
