"""Suite `monitoring`: Prometheus with the files in `deploy/`, and the console in a browser."""
