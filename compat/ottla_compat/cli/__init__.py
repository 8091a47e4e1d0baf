"""Command-line programs for manual tests."""
