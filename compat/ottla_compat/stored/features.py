"""The state of the features that Kafka lacks. The commands of the recorded commit create it."""

import json
from typing import Any

from ottla_compat.combinations.sites import eventually
from ottla_compat.stored.kind import Kind, same
from ottla_compat.stored.node import Node

RECORD = {"type": "record", "name": "Sale", "fields": [{"name": "id", "type": "long"}]}
# Subject, type and text. The first two are versions of one subject, which only its level `none` allows.
SCHEMAS = [
    ("changing-value", "avro", '"long"'),
    ("changing-value", "avro", '"boolean"'),
    ("sales-value", "avro", json.dumps(RECORD)),
    ("notes-value", "json", '{"type": "object", "properties": {"size": {"maximum": 1.5}}}'),
    ("money-value", "protobuf", 'syntax = "proto3"; message Money { int64 cents = 1; }'),
    # Numbers that a 64-bit float would round.
    ("exact-value", "json", '{"type": "number", "maximum": 0.10000000000000000000001}'),
    ("rate-value", "avro", '{"type": "double", "ceiling": 123456789012345678901234567890.50}'),
    ("deleted-value", "avro", '"bytes"'),
]


class Schemas(Kind):
    """Schemas of each type, a compatibility level, a deleted subject, and a record with a schema."""

    since = "7538d4ff"

    def write(self) -> list[int]:
        self.node.run("schema compatibility changing-value --set none")
        ids = [self.register(*schema) for schema in SCHEMAS]
        self.node.run("schema delete deleted-value --yes")

        self.node.run("topic create sales --partitions 1")
        self.node.run("produce sales --schema", ['{"id": 7}'])
        return ids

    def check(self, facts: list[int]) -> None:
        same([json.loads(value) for value in self.node.values("sales")], [{"id": 7}])
        assert "deleted-value" not in self.node.run("schema list")
        same([self.register(*schema) for schema in SCHEMAS], facts)
        assert self.register("changing-value", "avro", '"string"') > max(facts)

    def register(self, subject: str, kind: str, text: str) -> int:
        return int(
            json.loads(self.node.run(f"schema register {subject} - --type {kind} --json", [text]))["id"]
        )


class SchemaMirror(Kind):
    """The registry of the second cluster, which imports the schemas of the first."""

    since = "7538d4ff"

    def write(self) -> None:
        self.source.run("mirror start main --topic _schemas --group=")
        eventually(lambda: self.subjects(self.source), self.subjects(self.node))

    def check(self, facts: None) -> None:
        subjects = self.subjects(self.node)
        eventually(lambda: self.subjects(self.source), subjects)

        self.source.run("mirror promote main --yes --quiet-time 1s --wait 60s")
        added = json.loads(self.source.run("schema register new-value - --type avro --json", ['"int"']))
        assert added["id"] > max(schema_id for _, schema_id in subjects)

    @staticmethod
    def subjects(node: Node) -> list[tuple[str, int]]:
        return sorted((row["subject"], row["id"]) for row in json.loads(node.run("schema list --json")))


class Delays(Kind):
    """A record that was released, one that is due between the recording and the check, and a later one."""

    since = "7538d4ff"

    def write(self) -> None:
        self.node.run("topic create due --partitions 1")
        self.node.run("queue delay due")
        self.node.run("produce due.later --header ottla-delay-ms=0", ["released"])
        self.node.run("produce due.later --header ottla-delay-ms=240000", ["due after the recording"])
        self.node.run("produce due.later --header ottla-delay-ms=86400000", ["due in a day"])
        eventually(lambda: self.node.values("due"), ["released"])

    def check(self, facts: None) -> None:
        self.node.run("produce due.later --header ottla-delay-ms=0", ["new"])
        eventually(lambda: self.node.values("due"), ["released", "due after the recording", "new"])


class DeadLetters(Kind):
    """A dead letter that was sent back, and one that was not."""

    since = "7538d4ff"

    def write(self) -> None:
        self.node.run("topic create jobs --partitions 1")
        self.node.run("topic create dlq.jobs --config errors.deadletterqueue.group.enable=true")
        self.node.run(
            "group alter jobs --set share.auto.offset.reset=earliest"
            " --set errors.deadletterqueue.topic.name=dlq.jobs"
            " --set errors.deadletterqueue.copy.record.enable=true"
        )

        self.reject("sent back")
        self.redrive("sent back")
        self.reject("dead")

    def check(self, facts: None) -> None:
        self.redrive("dead")

    def reject(self, value: str) -> None:
        self.node.run("produce jobs", [value])
        same(self.node.run("consume jobs --share-group jobs --count 1 --reject"), f"{value}\n")
        eventually(lambda: len(json.loads(self.node.run("queue dead-letters jobs --json"))), 1)

    def redrive(self, value: str) -> None:
        same(json.loads(self.node.run("queue redrive jobs --json"))["sent"], 1)
        same(self.node.run("consume jobs --share-group jobs --count 1"), f"{value}\n")


class ConditionalAppend(Kind):
    """The last offset of a key."""

    since = "7538d4ff"

    def write(self) -> None:
        self.node.run("topic create accounts --partitions 1 --config ottla.conditional.append.enable=true")
        self.node.run("produce accounts --key a", ["opened"])

    def check(self, facts: None) -> None:
        produce = "produce accounts --key a --header ottla-key-unchanged-since="
        self.node.refuses(f"{produce}0", "ottla-key-unchanged", ["stale"])
        self.node.run(f"{produce}1", ["closed"])


class Mirrors(Kind):
    """A running mirror of a topic and a group."""

    since = "7538d4ff"

    def write(self) -> None:
        self.source.run("topic create copied --partitions 1")
        self.source.run("produce copied", [0, 1])
        self.source.run("consume copied --group readers --count 1")
        self.node.run("mirror start source --topic copied")
        eventually(lambda: self.node.values("copied"), ["0", "1"])
        eventually(lambda: "readers" in self.node.run("group list"), True)

    def check(self, facts: None) -> None:
        self.node.refuses("produce copied", "mirror", ["refused"])
        self.source.run("produce copied", [2])
        eventually(lambda: self.node.values("copied"), ["0", "1", "2"])

        # The source has the schemas of `SchemaMirror`, which this topic does not use.
        self.node.run("mirror promote source --yes --quiet-time 1s --wait 60s --accept schemas")
        self.node.run("produce copied", [3])
        same(self.node.run("consume copied --group readers --count 3"), "1\n2\n3\n")


class Trash(Kind):
    """A deleted topic with its config and a group's offset, and a protected topic."""

    since = "178a0a60"

    def write(self) -> None:
        self.node.run("topic create trashed --partitions 1 --config retention.ms=987654321")
        self.node.run("produce trashed", [0, 1])
        self.node.run("consume trashed --group sweepers --count 1")
        self.node.run("topic delete trashed --yes")
        self.node.run("topic create protected --config ottla.delete.protection=true")

    def check(self, facts: None) -> None:
        self.node.run("trash restore trashed")
        same(self.node.values("trashed"), ["0", "1"])
        same(self.node.run("consume trashed --group sweepers --count 1"), "1\n")
        assert "987654321" in self.node.run("topic describe trashed --json")
        self.node.refuses("topic delete protected --yes", "protected")


class Tables(Kind):
    """An Iceberg table in the default warehouse."""

    since = "178a0a60"

    def write(self) -> None:
        self.node.run("topic create visits --partitions 1")
        self.node.run("produce visits", [0, 1])
        self.node.run("table start visits --mode bytes --commit-interval 500ms")
        eventually(self.row_count, 2)

    def check(self, facts: None) -> None:
        self.node.run("produce visits", [2])
        eventually(self.row_count, 3)

    def row_count(self) -> Any:
        (table,) = json.loads(self.node.run("table status visits --json"))["tables"]
        return table["contents"] and table["contents"]["row_count"]


class AuditLog(Kind):
    """The events of a topic."""

    since = "178a0a60"

    def write(self) -> Any:
        self.node.run("topic create audited --partitions 1")
        self.node.run("topic alter audited --set retention.ms=30d")
        eventually(lambda: len(self.events()), 2)
        return self.events()

    def check(self, facts: Any) -> None:
        self.node.run("topic alter audited --set retention.ms=40d")
        eventually(lambda: len(self.events()), 3)
        same(self.events()[:2], facts)

    def events(self) -> list[Any]:
        events = map(json.loads, self.node.run("audit --topic audited --json").splitlines())

        # A kill is recorded as a gap.
        return [[it["id"], it["action"], it["changes"]] for it in events if it["action"] != "gap"]


class UsageHistory(Kind):
    """The bytes that were written to a topic."""

    since = "178a0a60"

    def write(self) -> Any:
        self.node.run("topic create counted --partitions 1")
        self.node.run("produce counted", ["x" * 1000])

        # A node saves its rows every 50 s.
        saved = "consume __ottla.usage --from beginning --json"
        eventually(lambda: "counted" in self.node.run(saved), True, timeout=120)
        assert self.written() > 1000
        return self.written()

    def check(self, facts: Any) -> None:
        eventually(self.written, facts)

    def written(self) -> Any:
        rows = json.loads(self.node.run("usage --by topic --json"))["items"]
        return sum(row["bytes_in"] for row in rows if row["topic"] == "counted")
