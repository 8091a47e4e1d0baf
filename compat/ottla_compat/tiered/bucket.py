"""A directory as the object store of both kinds of broker.

Apache Kafka ships no storage plug-in, so it gets `DirectoryStorage.java`. Its metadata manager is its own.
"""

import glob
import json
import os

from ottla_compat.lib import clients, paths

COMMON = {
    "remote.log.storage.system.enable": "true",
    "remote.log.manager.task.interval.ms": "300",
    "remote.log.metadata.manager.listener.name": "PLAINTEXT",
    "rlmm.config.remote.log.metadata.topic.num.partitions": "3",
    "rlmm.config.remote.log.metadata.topic.replication.factor": "1",
    "rlmm.config.remote.log.metadata.topic.min.isr": "1",
    "log.initial.task.delay.ms": "300",
    "log.retention.check.interval.ms": "300",
    "log.segment.delete.delay.ms": "300",
    "log.cleaner.dedupe.buffer.size": "10485760",
    "transaction.state.log.num.partitions": "1",
}


def plugin_classes():
    """Compiles the plug-in. Returns the class directory."""
    source, libs = os.path.join(os.path.dirname(__file__), "DirectoryStorage.java"), paths.kafka_libs()
    return clients.once(
        "tiered-plugin",
        [source],
        lambda directory: clients.javac(f"{libs}/*", directory, source),
    )


class Bucket:
    def __init__(self, work_dir):
        self.root = os.path.join(work_dir, "bucket")
        os.makedirs(self.root)

    def configs(self, kind):
        """Returns the configs with which a broker of this kind uses the bucket."""
        if kind == "ottla":
            return COMMON | {"ottla.remote.storage.url": f"file://{self.root}"}
        return COMMON | {
            "remote.log.storage.manager.class.name": "DirectoryStorage",
            "remote.log.storage.manager.class.path": plugin_classes(),
            "rsm.config.root": self.root,
        }

    def objects(self, topic, suffixes=(".log", ".indexes", ".rsm-manifest")):
        """Returns the paths of the objects of a topic's segments, by start offset."""
        found = glob.glob(os.path.join(self.root, f"{topic}-{'?' * 22}", "0", "*"))
        return sorted(path for path in found if path.endswith(suffixes))

    def start_offsets(self, topic):
        """Returns the distinct start offsets of the segments that have any object."""
        return sorted({int(os.path.basename(path)[:20]) for path in self.objects(topic)})

    def producer_snapshot(self, topic, offset):
        """Returns the producer snapshot of the segment that ends just before `offset`."""
        for path in self.objects(topic, ".rsm-manifest"):
            with open(path) as file:
                manifest = json.load(file)
            if manifest["remoteLogSegmentMetadata"]["endOffset"] == offset - 1:
                index = manifest["segmentIndexes"]["producerSnapshot"]
                with open(path.removesuffix(".rsm-manifest") + ".indexes", "rb") as file:
                    file.seek(index["position"])
                    return file.read(index["size"])
        raise LookupError(f"no segment of {topic} ends before offset {offset}")

    def segments(self, topic):
        """Returns the description of each segment, from its manifest."""
        described = []
        for path in self.objects(topic, ".rsm-manifest"):
            with open(path) as file:
                described.append(json.load(file)["remoteLogSegmentMetadata"])
        return described
