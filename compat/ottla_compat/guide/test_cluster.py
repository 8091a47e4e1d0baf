"""Runs the pages about clusters on hosts with their own systemd, address and file system. Requires root."""

import contextlib

import pytest

from ottla_compat.guide.deployment import CLUSTER_PAGE, Deployment, LaggingSurvivor
from ottla_compat.guide.secured import EXACTLY_ONCE_PAGE, SecuredDeployment
from ottla_compat.lib import hosts, paths
from ottla_compat.packaging import archive

pytestmark = pytest.mark.ottla_only

# The sections of the cluster guide up to the first topic and group.
SET_UP = "1234567"
SECURITY_PAGE = "docs/guide/security.md"


@pytest.fixture(scope="module")
def release(tmp_path_factory):
    return archive.build(tmp_path_factory.mktemp("dist"), "--binary", paths.ottla_binary())


@contextlib.contextmanager
def deploy(checks, release, kind=Deployment):
    with hosts.Network() as network, contextlib.closing(kind(checks, network, release)) as deployment:
        try:
            yield deployment
        except Exception:
            deployment.print_journals()
            raise


@pytest.mark.full
def test_cluster_guide(checks, release):
    with deploy(checks, release) as deployment:
        deployment.run(CLUSTER_PAGE)


@pytest.mark.full
def test_operations_guide(checks, release):
    with deploy(checks, release) as deployment:
        deployment.run(CLUSTER_PAGE, sections=SET_UP)
        deployment.run("docs/guide/operations.md")


@pytest.mark.full
@pytest.mark.parametrize("kind", [Deployment, LaggingSurvivor], ids=["in-sync", "lagging"])
def test_recovery_guide(checks, release, kind):
    with deploy(checks, release, kind) as deployment:
        deployment.run(CLUSTER_PAGE, sections=SET_UP)
        deployment.run("docs/guide/backups.md", only=["Recover a lost quorum"])


@pytest.mark.full
@pytest.mark.parametrize(
    "page, sections",
    [(SECURITY_PAGE, ["Rotate a password"]), (EXACTLY_ONCE_PAGE, None), ("docs/guide/connect.md", None)],
    ids=["rotation", "exactly-once", "connect"],
)
def test_recipe_on_three_secured_nodes(checks, release, page, sections):
    with deploy(checks, release, SecuredDeployment) as deployment:
        deployment.run(CLUSTER_PAGE, sections="123")
        deployment.run(SECURITY_PAGE, only=["Three nodes with your own CA"])
        deployment.run(page, only=sections)
