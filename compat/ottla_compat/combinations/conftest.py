import contextlib

import pytest

from ottla_compat.combinations.sites import Site


@pytest.fixture
def start_site(work_dir):
    """Starts a `Site`, which is killed after the test. `environment` applies to its nodes and commands."""
    with contextlib.ExitStack() as stack:

        def start(name, environment=None, **options):
            site = Site(work_dir, name, **options)
            stack.callback(site.kill)

            site.environment = environment or {}
            for node in site.nodes.values():
                node.environment = site.environment
            assert site.start() is not None
            return site

        yield start
