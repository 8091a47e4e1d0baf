"""Data directories and buckets that earlier commits have written, opened by the binary under test."""
