"""Suite `audit`: the events of the audit log, and their undo."""
