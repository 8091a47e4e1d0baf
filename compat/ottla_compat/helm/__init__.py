"""Suite `helm`: the Helm chart."""
