"""Creation and deletion of ACLs through the wire protocol."""

from typing import NamedTuple

from ottla_compat.lib import cluster

STANDARD_AUTHORIZER = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
TOPIC, GROUP, CLUSTER, TRANSACTIONAL_ID, DELEGATION_TOKEN, USER = range(2, 8)
LITERAL, PREFIXED = 3, 4
ALL, READ, WRITE, CREATE, DELETE, ALTER, DESCRIBE, CLUSTER_ACTION, DESCRIBE_CONFIGS = range(2, 11)
CREATE_TOKENS = 13
DENY, ALLOW = 2, 3
CLUSTER_NAME = "kafka-cluster"


class Acl(NamedTuple):
    """One ACL. `user` is the principal's name, without `User:`."""

    user: str
    operation: int
    resource_type: int
    name: str
    pattern: int = LITERAL
    permission: int = ALLOW
    host: str = "*"

    def creation(self):
        return {
            "ResourceType": self.resource_type,
            "ResourceName": self.name,
            "ResourcePatternType": self.pattern,
            "Principal": f"User:{self.user}",
            "Host": self.host,
            "Operation": self.operation,
            "PermissionType": self.permission,
        }

    def filter(self):
        return {
            "ResourceTypeFilter": self.resource_type,
            "ResourceNameFilter": self.name,
            "PatternTypeFilter": self.pattern,
            "PrincipalFilter": f"User:{self.user}",
            "HostFilter": self.host,
            "Operation": self.operation,
            "PermissionType": self.permission,
        }


def create(connection, *acls):
    """Creates the ACLs, and waits until the broker of `connection` has them."""
    results = connection.request("CreateAcls", 3, Creations=[acl.creation() for acl in acls])["Results"]
    assert [result["ErrorCode"] for result in results] == [0] * len(acls), results
    assert cluster.wait(lambda: exists(connection, acls[-1])) is not None


def delete(connection, *acls):
    """Deletes the ACLs, and waits until the broker of `connection` has dropped them."""
    results = connection.request("DeleteAcls", 3, Filters=[acl.filter() for acl in acls])["FilterResults"]
    assert [len(result["MatchingAcls"]) for result in results] == [1] * len(acls), results
    assert cluster.wait(lambda: not exists(connection, acls[-1])) is not None


def exists(connection, acl):
    return bool(connection.request("DescribeAcls", 3, **acl.filter())["Resources"])
