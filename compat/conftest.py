"""Command-line options, shared fixtures and case counting for all suites."""

import argparse
import os
import shutil
import tempfile

import pytest

from ottla_compat.lib import broker, javatools
from ottla_compat.lib.checks import Checks

# Just below the timeout of a suite of `cargo xtask full`, so that pytest reports where the test hung.
FULL_TIER_TIMEOUT_S = 44 * 60
TOTALS = pytest.StashKey[Checks]()
CHECKS = pytest.StashKey[Checks]()


def pytest_addoption(parser):
    add = parser.getgroup("ottla").addoption
    add("--kind", choices=broker.KINDS, default="ottla", help="the broker under test (default: ottla)")
    add("--shards", type=int, help="shards of every Ottla broker (default: $OTTLA_SHARDS, or 3)")
    add("--binary", metavar="PATH", help="the Ottla binary (default: $OTTLA_BIN, or the release build)")
    add("--broker", metavar="HOST:PORT", help="use a running broker, in suites that do not restart theirs")
    add("--port", type=int, help="first port of the brokers (default: free ports)")
    add("--seed", type=int, default=1, help="seed of the randomized fault schedules (default: 1)")
    add("--keep", action="store_true", help="keep the brokers' directories")
    add("--record", action="store_true", help="record the expected results; requires --kind kafka")


def pytest_configure(config):
    option = config.option
    if option.record and option.kind != "kafka":
        raise pytest.UsageError("--record requires --kind kafka")
    # The environment also reaches the scenarios that run in a child process.
    os.environ["OTTLA_PROFILE"] = "none"
    if option.binary:
        os.environ["OTTLA_BIN"] = os.path.abspath(option.binary)
    if option.shards:
        os.environ["OTTLA_SHARDS"] = broker.MANY_SHARDS["ottla.shard.count"] = str(option.shards)
    # Brokers inherit the environment, and the developer's variables must not configure them.
    for name in list(os.environ):
        if name.startswith(("KAFKA_", "CLUSTER_ID")) and name != "KAFKA_HEAP_OPTS":
            del os.environ[name]
    config.stash[TOTALS] = Checks()


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config, items):
    for item in items:
        if item.get_closest_marker("compat"):
            continue
        if not item.get_closest_marker("full"):
            raise pytest.UsageError(f"{item.nodeid} has no tier: mark it `compat` or `full`")
        item.add_marker(pytest.mark.timeout(FULL_TIER_TIMEOUT_S))
    if config.option.kind == "kafka":
        config.hook.pytest_deselected(items=[item for item in items if item.get_closest_marker("ottla_only")])
        items[:] = [item for item in items if not item.get_closest_marker("ottla_only")]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item):
    """Fails a scenario that has a failed check, or no check at all."""
    result = yield
    checks = item.stash.get(CHECKS, None)
    if checks and (checks.failures or not checks.passed):
        pytest.fail("\n".join(checks.failures) or "the scenario ran no check", pytrace=False)
    return result


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    """Counts each check of a scenario, and each other test, as one case. A skipped test fails."""
    report = yield
    if report.skipped:
        report.outcome, report.longrepr = "failed", "tests must not be skipped"
    totals, failures = item.config.stash[TOTALS], []
    if report.when == "call":
        checks = item.stash.get(CHECKS, None)
        totals.passed += checks.passed if checks else report.passed
        failures = checks.failures if checks else []
    if report.failed:
        totals.failures += failures or [item.nodeid]
    return report


def pytest_terminal_summary(terminalreporter, config):
    if not config.option.collectonly:
        terminalreporter.section("cases")
        terminalreporter.write_line(config.stash[TOTALS].summary())


@pytest.fixture(scope="session")
def options(pytestconfig):
    """The command-line options that the suites read."""
    names = ("kind", "broker", "port", "seed", "keep", "record")
    return argparse.Namespace(**{name: pytestconfig.getoption(name) for name in names})


@pytest.fixture
def scenario_arguments(options):
    """The command-line options as arguments for a `scenario` module."""
    return [f"--kind={options.kind}", f"--seed={options.seed}", *(["--keep"] if options.keep else [])]


@pytest.fixture
def checks(request):
    """Non-fatal assertions. The test fails at its end if one of them failed."""
    request.node.stash[CHECKS] = Checks()
    return request.node.stash[CHECKS]


@pytest.fixture
def work_dir(options):
    """A temporary directory that is removed after the test, unless `--keep` is given."""
    path = tempfile.mkdtemp(prefix="ottla-cluster-")
    yield path
    if options.keep:
        print(f"kept the files in {path}")
    else:
        shutil.rmtree(path, ignore_errors=True)


@pytest.fixture(scope="module")
def tools():
    """A JVM that runs Kafka's command-line tools."""
    with javatools.Tools() as jvm:
        yield jvm
