"""The state of groups: their offsets, their members, and the progress of share groups."""

import json
from typing import Any

from ottla_compat.combinations.sites import eventually
from ottla_compat.stored.kind import Kind, same

MEMBER_ID = "AAAAAAAAAAAAAAAAAAAAAQ"
# The groups of the newer protocols, by the prefix of their APIs.
GROUPS = {"Consumer": "consumers", "Share": "sharers", "Streams": "streams"}


class GroupOffsets(Kind):
    """The committed offsets of a group without members."""

    def write(self) -> None:
        self.node.admin("topic create clicks --partitions 1")
        self.node.admin("produce clicks", [0, 1, 2])
        same(self.node.admin("consume clicks --group billing --count 2"), "0\n1\n")

    def check(self, facts: None) -> None:
        same(self.node.admin("consume clicks --group billing --count 1"), "2\n")


class ShareState(Kind):
    """An accepted, a released and an undelivered record."""

    def write(self) -> None:
        self.node.admin("topic create work --partitions 1")
        self.node.admin("group alter workers --set share.auto.offset.reset=earliest")
        self.node.admin("produce work", ["accepted"])
        same(self.take(""), ["accepted", 1])
        self.node.admin("produce work", ["released"])
        same(self.take("--release"), ["released", 1])
        self.node.admin("produce work", ["new"])

    def check(self, facts: None) -> None:
        same(self.take(""), ["released", 2])
        same(self.take(""), ["new", 1])

    def take(self, verdict: str) -> list[Any]:
        line = f"consume work --share-group workers --count 1 --idle-timeout 30s --json {verdict}"
        record = json.loads(self.node.admin(line))
        return [record["value"], record["delivery_count"]]


class GroupMembers(Kind):
    """A member with an assignment in a group of each protocol. Its session lasts 45 s from the start."""

    def write(self) -> Any:
        self.node.admin("topic create members --partitions 2")
        eventually(lambda: self.node.request("FindCoordinator", 2, Key="classic")["ErrorCode"], 0)
        facts = {"classic": self.join_classic()}

        topology = {"Subtopologies": [{"SubtopologyId": "0", "SourceTopics": ["members"]}]}
        tasks: dict[str, Any] = {"ActiveTasks": [], "StandbyTasks": [], "WarmupTasks": []}
        joins: dict[str, dict[str, Any]] = {
            "Consumer": {"SubscribedTopicNames": ["members"], "TopicPartitions": []},
            "Share": {"SubscribedTopicNames": ["members"]},
            "Streams": {"Topology": topology, "ProcessId": "process", **tasks},
        }
        for protocol, fields in joins.items():
            self.join(protocol, fields)
            facts[protocol] = self.member(protocol)
        return facts

    def check(self, facts: Any) -> None:
        eventually(lambda: self.sync_classic(facts["classic"], []), (0, b"its assignment"))
        for protocol in GROUPS:
            eventually(lambda: self.member(protocol), facts[protocol], timeout=10)
            same(self.heartbeat(protocol, facts[protocol]["epoch"], {})["ErrorCode"], 0)

    def join_classic(self) -> dict[str, Any]:
        protocols = [{"Name": "custom", "Metadata": b"its subscription"}]
        fields = {"SessionTimeoutMs": 600_000, "RebalanceTimeoutMs": 60_000, "ProtocolType": "custom"}
        joined = self.node.request("JoinGroup", 3, GroupId="classic", Protocols=protocols, **fields)
        member = {"MemberId": joined["MemberId"], "GenerationId": joined["GenerationId"]}

        assignments = [{"MemberId": member["MemberId"], "Assignment": b"its assignment"}]
        same(self.sync_classic(member, assignments), (0, b"its assignment"))
        return member

    def sync_classic(self, member: dict[str, Any], assignments: list[Any]) -> tuple[int, bytes]:
        synced = self.node.request("SyncGroup", 3, GroupId="classic", Assignments=assignments, **member)
        return synced["ErrorCode"], synced["Assignment"]

    def join(self, protocol: str, fields: dict[str, Any]) -> None:
        timeout = {} if protocol == "Share" else {"RebalanceTimeoutMs": 60_000}
        response = self.heartbeat(protocol, 0, fields | timeout)

        def advance() -> list[int]:
            nonlocal response
            same(response["ErrorCode"], 0)
            response = self.heartbeat(protocol, response["MemberEpoch"], {})
            return list(self.member(protocol)["partitions"])

        eventually(advance, [0, 1])

    def heartbeat(self, protocol: str, epoch: int, fields: dict[str, Any]) -> Any:
        member = {"GroupId": GROUPS[protocol], "MemberId": MEMBER_ID, "MemberEpoch": epoch}
        return self.node.request(f"{protocol}GroupHeartbeat", self.version(protocol), **member, **fields)

    def member(self, protocol: str) -> dict[str, Any]:
        """Returns the epoch and the partitions of the only member, or nothing if there is none."""
        api = f"{protocol}GroupDescribe"
        (group,) = self.node.request(api, self.version(protocol), GroupIds=[GROUPS[protocol]])["Groups"]
        for member in group["Members"]:
            assigned = member["Assignment"]["ActiveTasks" if protocol == "Streams" else "TopicPartitions"]
            partitions = sorted(index for entry in assigned for index in entry["Partitions"])
            return {"epoch": member["MemberEpoch"], "partitions": partitions}
        return {}

    @staticmethod
    def version(protocol: str) -> int:
        return 0 if protocol == "Streams" else 1
