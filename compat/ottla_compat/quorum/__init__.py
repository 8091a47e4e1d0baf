"""Suite `quorum`: the controller quorum."""
