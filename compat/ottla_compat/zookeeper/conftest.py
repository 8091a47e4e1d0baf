"""Fixtures: one ZooKeeper server for the session, and a chroot and clusters for each case."""

import contextlib
import tempfile

import pytest

from ottla_compat.lib import zookeeper, zookeeper_cluster
from ottla_compat.zookeeper import sample


@pytest.fixture(scope="session")
def zookeeper_server():
    """The shared server, without security. A case that stops it must start it again."""
    with tempfile.TemporaryDirectory(prefix="ottla-zookeeper-") as path, zookeeper.Server(path) as server:
        yield server


@pytest.fixture
def chroot(zookeeper_server):
    """A new chroot, which does not exist yet."""
    return zookeeper_server.chroot()


@pytest.fixture
def new_cluster(request, work_dir):
    """A function that returns a `zookeeper_cluster.Cluster` of empty, stopped nodes.

    Without the argument `chroot`, the cluster uses a new chroot of the shared server.
    """
    with contextlib.ExitStack() as clusters:

        def create(version="3.9.1", node_ids=(1,), configs=None, chroot=None):
            chroot = chroot or request.getfixturevalue("zookeeper_server").chroot()
            directory = tempfile.mkdtemp(prefix="cluster-", dir=work_dir)
            cluster = zookeeper_cluster.Cluster(directory, chroot, version, node_ids, configs)
            return clusters.enter_context(cluster)

        yield create


@pytest.fixture
def sample_cluster(new_cluster):
    """A function that returns a stopped one-broker cluster with the contents of `sample`, in milliseconds.

    `configs` apply to the copy only. `kafka_configs` also apply while Kafka writes the original.
    """

    def create(version="3.9.1", configs=None, kafka_configs=None, chroot=None):
        kafka_configs = sample.CONFIGS | (kafka_configs or {})
        cluster = new_cluster(version, (sample.NODE_ID,), kafka_configs | (configs or {}), chroot)
        sample.copy_into(cluster, kafka_configs)
        return cluster

    return create
