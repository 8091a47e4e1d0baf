"""A transactional producer in the background, and the check that a table has its records exactly once."""

import collections
import concurrent.futures
import itertools
import random
import threading
import time

import confluent_kafka

from ottla_compat.tables.node import TIMEOUT_S, committed_records, until

PARTITION_COUNT = 3
ABORTED_SHARE = 0.3
PAUSE_S = 0.03
SLOW_TRANSACTION_S = 3


class Transactions:
    """Commits and aborts transactions until `finish`. Each value is unique."""

    def __init__(self, addresses, topic, seed):
        self._addresses = addresses
        self._topic = topic
        self._random = random.Random(seed)
        self._committed = set()
        self._aborted = set()
        self._stopping = threading.Event()
        self._pool = concurrent.futures.ThreadPoolExecutor(1)

    def __enter__(self):
        self._run = self._pool.submit(self._produce)
        return self

    def __exit__(self, *_):
        self._stopping.set()
        self._pool.shutdown()

        # A failure of the producer is the reason for any timeout of the test.
        self._run.result()

    def finish(self, lake, nodes):
        """Stops producing, and asserts that the table gets exactly one row for each committed record."""
        self._stopping.set()
        self._run.result()
        assert self._aborted

        # The markers of the last transaction are written after its commit has returned.
        def is_visible():
            return len(committed_records(self._addresses, self._topic)) >= len(self._committed)

        until(is_visible, "a consumer gets all committed records", nodes)
        records = committed_records(self._addresses, self._topic)
        assert sorted(record.value for record in records) == sorted(self._committed)

        # Repeated rows could make up for missing ones in a count, so this waits for the last record of each
        # partition.
        wanted = collections.Counter((record.partition, record.offset, record.value) for record in records)
        last_records = {entry[0]: entry for entry in wanted}.values()
        until(lambda: all(map(self._rows(lake).get, last_records)), "the table has the last records", nodes)

        found = self._rows(lake)
        assert not wanted - found, "records without a row"
        assert not [entry for entry in found if entry[2] in self._aborted], "rows of aborted records"
        assert not found - wanted, "repeated rows"
        print(f"{len(self._committed)} committed records have one row, and {len(self._aborted)} aborted none")

    def _rows(self, lake):
        names = ("kafka_partition", "kafka_offset", "kafka_value")
        rows = lake.rows(self._topic, selected_fields=names)
        return collections.Counter(tuple(row[name] for name in names) for row in rows)

    def _produce(self):
        configs = {"bootstrap.servers": self._addresses, "transactional.id": self._topic, "log_level": 2}
        configs |= {"transaction.timeout.ms": 600_000, "socket.timeout.ms": 3000, "request.timeout.ms": 2000}
        configs |= {"reconnect.backoff.max.ms": 200, "topic.metadata.refresh.interval.ms": 500}
        configs |= {"socket.connection.setup.timeout.ms": 2000}
        producer = confluent_kafka.Producer(configs)
        producer.init_transactions(TIMEOUT_S)

        serials = itertools.count()
        while not self._stopping.wait(PAUSE_S):
            began = time.monotonic()
            values = [b"%d" % next(serials) for _ in range(self._random.randint(1, 12))]
            producer.begin_transaction()
            for value in values:
                producer.produce(self._topic, value, partition=self._random.randrange(PARTITION_COUNT))

            # Without this, an abort would discard the records before they are in the log.
            producer.flush(TIMEOUT_S)
            is_committed = self._end(producer, wants_commit=self._random.random() >= ABORTED_SHARE)
            (self._committed if is_committed else self._aborted).update(values)

            # The table cannot grow meanwhile, which explains a slow step of the test.
            if (duration_s := time.monotonic() - began) > SLOW_TRANSACTION_S:
                print(f"a transaction has taken {duration_s:.1f} s", flush=True)

    def _end(self, producer, wants_commit):
        """Ends the transaction. Returns `True` if it was committed."""
        if wants_commit:
            try:
                producer.commit_transaction(TIMEOUT_S)
                return True
            except confluent_kafka.KafkaException as exception:
                if not exception.args[0].txn_requires_abort():
                    raise

        producer.abort_transaction(TIMEOUT_S)
        return False
