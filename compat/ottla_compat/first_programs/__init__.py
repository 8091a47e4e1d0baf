"""The programs of examples/first-programs.md."""
