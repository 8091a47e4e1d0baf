"""Suite `soak`: the resources of a cluster under a long mixed load."""
