"""The image under test, and a host for its containers."""

import tempfile

import pytest

from ottla_compat.image import build, containers
from ottla_compat.lib import paths


@pytest.fixture(
    scope="session",
    params=[pytest.param("binary", marks=pytest.mark.compat), pytest.param("source", marks=pytest.mark.full)],
)
def image(request):
    """The image. CI builds it around the binary under test, and the `full` tier from the source."""
    with tempfile.TemporaryDirectory(prefix="ottla-image-") as directory:
        buildah = build.Buildah(directory)
        yield (
            buildah.from_source() if request.param == "source" else buildah.from_binary(paths.ottla_binary())
        )


@pytest.fixture
def host(image, work_dir):
    with containers.Host(image, work_dir) as host:
        yield host
