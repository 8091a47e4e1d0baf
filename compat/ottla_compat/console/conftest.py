"""The browser and the nodes of the console's tests."""

import pytest
from playwright.sync_api import expect, sync_playwright

from ottla_compat.console.browser import WIDE, Tab
from ottla_compat.console.node import TIMEOUT_S, Node
from ottla_compat.lib import paths

ARGUMENTS = [
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-gpu",
    "--no-proxy-server",
    # `attacker.test` plays another site. No other name resolves, so the browser cannot reach the internet.
    "--host-resolver-rules=MAP attacker.test 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
]


@pytest.fixture(scope="package")
def browser():
    """The system's Chromium. Playwright's own browsers are not downloaded."""
    expect.set_options(timeout=TIMEOUT_S * 1000)
    with sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=paths.need("chromium"), args=ARGUMENTS)


@pytest.fixture
def tab(browser, node):
    """A tab, which is closed before the node stops."""
    # A secure node has its own CA. The time zone differs from the node's, and has no daylight saving time.
    with browser.new_context(viewport=WIDE, ignore_https_errors=True, timezone_id="Asia/Tokyo") as context:
        context.set_default_timeout(TIMEOUT_S * 1000)
        tab = Tab(context)
        yield tab
    assert tab.problems == []


@pytest.fixture
def node(work_dir):
    """An empty node without security."""
    with Node(work_dir) as started:
        yield started
