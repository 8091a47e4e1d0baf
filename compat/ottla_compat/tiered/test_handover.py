"""Handover of log directories with tiered topics between Apache Kafka and Ottla, in place.

Each broker must keep and serve what its predecessors uploaded, and then uploads more. Apache Kafka runs twice
at first, so that it uploads segments with several leader epochs. The last two brokers also expire segments of
the other kind. With `--kind kafka`, Apache Kafka takes Ottla's turns.
"""

import contextlib
import time

import pytest

from ottla_compat.lib import broker, cluster, wire
from ottla_compat.tiered.bucket import Bucket
from ottla_compat.tiered.topic import GZIP, SEGMENT_SIZE, TIERED, TIMEOUT_S, Topic, write_transactions


class Scenario:
    def __init__(self, checks, work_dir, port, end):
        self.checks, self.work_dir, self.port, self.end = checks, work_dir, port, end
        self.bucket, address = Bucket(work_dir), f"127.0.0.1:{port}"
        self.plain, self.compressed = Topic(address, "plain"), Topic(address, "compressed", GZIP)
        self.transactions = Topic(address, "transactions")
        self.topics = [self.plain, self.compressed, self.transactions]
        self.turn, self.name = 0, None

    @contextlib.contextmanager
    def running(self, kind):
        """Starts the next broker, and checks it against the state that its predecessor left."""
        self.turn += 1
        self.name = f"{self.turn}. {kind}"
        inherited = {topic: self.bucket.start_offsets(topic.name) for topic in self.topics}
        node = broker.Broker(kind, self.work_dir, self.port, self.bucket.configs(kind)).start()
        try:
            for topic in self.topics:
                if topic.records:
                    topic.check(self.checks, self.name)
                else:
                    assert topic.create(TIERED)[0] == wire.NONE
            # Several runs of the expiration task.
            time.sleep(1.5)
            for topic, offsets in inherited.items():
                lost = set(offsets) - set(self.bucket.start_offsets(topic.name))
                self.checks.expect_no_problem(f"{self.name}, {topic.name}: deletes no segment", lost)
            yield
        finally:
            getattr(node, self.end)()

    def upload(self):
        """Appends several segments to every topic, and waits until the first are only in the bucket."""
        counts = [len(topic.records) for topic in self.topics]
        self.plain.fill()
        self.compressed.fill()
        write_transactions(self.transactions)
        for topic, count in zip(self.topics, counts):
            middle = topic.records[(count + len(topic.records)) // 2].offset
            self.checks.expect(f"{self.name}, {topic.name}: uploads", topic.wait_until_tiered(middle))
        if self.turn > 1:
            epoch = str(self.plain.records[-1].leader_epoch)
            epochs = [segment["segmentLeaderEpochs"] for segment in self.bucket.segments(self.plain.name)]
            has_several = any(epoch in it and len(it) > 1 for it in epochs)
            self.checks.expect(f"{self.name}: uploads a segment with several epochs", has_several, epochs)

    def expire(self, segment_count):
        """Lowers `retention.bytes` to this many segments. Checks that the older ones leave the bucket."""
        topic, size = self.plain, segment_count * SEGMENT_SIZE
        assert topic.alter({"retention.bytes": str(size)})[0] == wire.NONE
        # Retention keeps at least `size` bytes, and less than one segment more.
        lowest, highest = (
            topic.records[-(it // 1000)].offset for it in (size + SEGMENT_SIZE, size * 9 // 10)
        )

        def has_expired():
            topic.log_start_offset = topic.offset(wire.EARLIEST)
            first = self.bucket.start_offsets(topic.name)[0]
            return lowest <= topic.log_start_offset <= highest and first == topic.log_start_offset

        self.checks.expect(
            f"{self.name}: expires all but {segment_count} segments",
            cluster.wait(has_expired, TIMEOUT_S),
            f"log start offset {topic.log_start_offset}, segments {self.bucket.start_offsets(topic.name)}",
        )
        for topic in self.topics:
            topic.check(self.checks, self.name)


@pytest.mark.full
@pytest.mark.parametrize("end", ["stop", "kill"])
def test_next_broker_serves_and_continues_remote_log(end, checks, options, work_dir):
    scenario = Scenario(checks, work_dir, options.port or broker.free_port(), end)
    for kind in ("kafka", "kafka", options.kind):
        with scenario.running(kind):
            scenario.upload()
    # Each turn appends 2.4 segments, so both limits reach into the uploads of the preceding broker.
    with scenario.running("kafka"):
        scenario.upload()
        scenario.expire(3)
    with scenario.running(options.kind):
        scenario.upload()
        scenario.expire(2)
