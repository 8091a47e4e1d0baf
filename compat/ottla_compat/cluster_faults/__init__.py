"""Suite `cluster-faults`: process, network and disk faults in a cluster."""
