"""Shared library: broker processes, clusters, clients, the wire protocol and history checkers."""
