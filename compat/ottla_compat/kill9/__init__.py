"""Suite `kill9`: crash recovery under load."""
