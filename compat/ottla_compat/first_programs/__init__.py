"""The programs of docs/guide/first-programs.md."""
