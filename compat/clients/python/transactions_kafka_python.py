"""What kafka-python sees of transactions, one line for each thing seen.

transactions_kafka_python.py HOST:PORT SOURCE TARGET        (topics of one partition; six numbers are in the source)
"""

import sys

from kafka.errors import KafkaError
from kafka.structs import OffsetAndMetadata

from kafka import KafkaConsumer, KafkaProducer, TopicPartition

ADDRESS, SOURCE, TARGET = sys.argv[1:]


def say(what, seen):
    print(f"kafka-python {what}: {seen}", flush=True)


def producer(name):
    made = KafkaProducer(
        bootstrap_servers=ADDRESS, transactional_id=f"kafka-python-{name}", transaction_timeout_ms=30000
    )
    made.init_transactions()
    return made


def send(it, *values):
    for value in values:
        it.send(TARGET, value.encode(), partition=0).get(30)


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
    it = producer("ends")
    for end, values in (("commit", "ab"), ("abort", "cd"), ("commit", "e")):
        it.begin_transaction()
        send(it, *values)
        getattr(it, f"{end}_transaction")()
    it.close()
    for isolation in ("read_committed", "read_uncommitted"):
        say(isolation, read(isolation))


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
        say("commit of the first", "done")
    except KafkaError as error:
        say("commit of the first", type(error).__name__)
    say("read_committed", read("read_committed"))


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
    it = producer("offsets")
    for end in ("commit", "abort", "commit"):
        message = next(reader)
        it.begin_transaction()
        send(it, message.value.decode() * 2)
        it.send_offsets_to_transaction(
            {partition: OffsetAndMetadata(message.offset + 1, "", -1)}, reader.group_metadata()
        )
        getattr(it, f"{end}_transaction")()
        committed = reader.committed(partition)
        say(end, f"taken {message.value.decode()} committed {committed}")
        reader.seek(partition, committed)
    say("read_committed", read("read_committed"))


ends()
fencing()
offsets()
