"""The image under test, and a host for its containers."""

import tempfile

import pytest

from ottla_compat.image import build, containers
from ottla_compat.lib import paths


@pytest.fixture(scope="session")
def image(request):
    """The image. CI builds it around the binary under test, and the `full` tier from the source."""
    with tempfile.TemporaryDirectory(prefix="ottla-image-") as directory:
        buildah = build.Buildah(directory)
        is_full = request.config.getoption("markexpr") == "full"
        yield buildah.from_source() if is_full else buildah.from_binary(paths.ottla_binary())


@pytest.fixture
def host(image, work_dir):
    with containers.Host(image, work_dir) as host:
        yield host
