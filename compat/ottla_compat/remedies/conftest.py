import os

import pytest

from ottla_compat.remedies.incident import Cluster


def _cluster(directory):
    cluster = Cluster(directory)
    yield cluster
    cluster.close()


@pytest.fixture
def cluster(work_dir):
    """A cluster without nodes."""
    yield from _cluster(os.path.join(work_dir, "cluster"))


@pytest.fixture
def source(work_dir):
    """A second cluster, for a mirror or a restore."""
    yield from _cluster(os.path.join(work_dir, "source"))
