"""Suite `usage`: the writers and readers of topics, and the ACLs that they need."""
