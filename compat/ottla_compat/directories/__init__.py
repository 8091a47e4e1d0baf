"""Suite `directories`: log directory handover and replica moves."""
