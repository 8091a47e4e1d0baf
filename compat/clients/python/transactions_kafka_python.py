"""Transaction scenarios for kafka-python. Prints one line per observation.

  transactions_kafka_python.py HOST:PORT SOURCE TARGET

Both topics have one partition, and SOURCE holds six numbers.
"""

import sys

from kafka.errors import KafkaError
from kafka.structs import OffsetAndMetadata

from kafka import KafkaConsumer, KafkaProducer, TopicPartition

ADDRESS, SOURCE, TARGET = sys.argv[1:]


def report(what, seen):
    print(f"kafka-python {what}: {seen}", flush=True)


def producer(name):
    instance = KafkaProducer(
        bootstrap_servers=ADDRESS, transactional_id=f"kafka-python-{name}", transaction_timeout_ms=30000
    )
    instance.init_transactions()
    return instance


def send(txn, *values):
    for value in values:
        txn.send(TARGET, value.encode(), partition=0).get(30)


def read(isolation):
    reader = KafkaConsumer(
        TARGET,
        bootstrap_servers=ADDRESS,
        auto_offset_reset="earliest",
        isolation_level=isolation,
        consumer_timeout_ms=2000,
    )
    values = [message.value.decode() for message in reader]
    reader.close()
    return values


def ends():
    txn = producer("ends")
    for end, values in (("commit", "ab"), ("abort", "cd"), ("commit", "e")):
        txn.begin_transaction()
        send(txn, *values)
        getattr(txn, f"{end}_transaction")()
    txn.close()
    for isolation in ("read_committed", "read_uncommitted"):
        report(isolation, read(isolation))


def fencing():
    first = producer("fencing")
    first.begin_transaction()
    send(first, "lost")
    second = producer("fencing")
    second.begin_transaction()
    send(second, "f")
    second.commit_transaction()
    try:
        first.commit_transaction()
        report("commit of the first", "done")
    except KafkaError as error:
        report("commit of the first", type(error).__name__)
    report("read_committed", read("read_committed"))


def offsets():
    partition = TopicPartition(SOURCE, 0)
    reader = KafkaConsumer(
        bootstrap_servers=ADDRESS,
        group_id="kafka-python-offsets",
        enable_auto_commit=False,
        auto_offset_reset="earliest",
        isolation_level="read_committed",
    )
    reader.assign([partition])
    txn = producer("offsets")
    for end in ("commit", "abort", "commit"):
        message = next(reader)
        txn.begin_transaction()
        send(txn, message.value.decode() * 2)
        txn.send_offsets_to_transaction(
            {partition: OffsetAndMetadata(message.offset + 1, "", -1)}, reader.group_metadata()
        )
        getattr(txn, f"{end}_transaction")()
        committed = reader.committed(partition)
        report(end, f"taken {message.value.decode()} committed {committed}")
        reader.seek(partition, committed)
    report("read_committed", read("read_committed"))


ends()
fencing()
offsets()
