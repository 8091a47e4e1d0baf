"""Suite `cluster`: administration, failover and expansion of a three-node cluster."""
