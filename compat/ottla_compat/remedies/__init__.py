"""Suite `disk-faults`: full, read-only and failing disks."""
