"""Rolling upgrades from an earlier version of Ottla."""
