"""Suite `acls`: the ACL APIs."""
