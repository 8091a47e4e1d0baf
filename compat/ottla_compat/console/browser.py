"""A browser tab that records everything that a correct page never does."""

import os
import re

from playwright.sync_api import expect

# It would open a dialog if a page inserted it as markup, in an element or in an attribute.
HOSTILE = "\"'><script>alert(1)</script><img src=x onerror=alert(2)>"
WIDE, NARROW = {"width": 1360, "height": 850}, {"width": 390, "height": 844}


class Tab:
    """One page in its own browser profile.

    `problems` collects script errors, violations of the content security policy, dialogs, failed requests and
    requests to other sites. The fixture fails a test that leaves any.
    """

    def __init__(self, context):
        self.page = context.new_page()
        self.problems, self.expected_statuses, self.url = [], set(), None
        self.page.on("pageerror", lambda error: self.problems.append(f"script error: {error}"))
        self.page.on("console", self._on_console)
        self.page.on("dialog", self._on_dialog)
        self.page.on("request", self._on_request)

    def _on_console(self, message):
        status = re.search(r"responded with a status of (\d+)", message.text)
        if message.type == "error" and not (status and int(status[1]) in self.expected_statuses):
            self.problems.append(f"{message.text} ({message.location['url']})")

    def _on_dialog(self, dialog):
        self.problems.append(f"dialog: {dialog.message}")
        dialog.dismiss()

    def _on_request(self, request):
        if not request.url.startswith((f"{self.url}/", "data:")):
            self.problems.append(f"request to another site: {request.url}")

    def open(self, node, path):
        """Opens a page of the node's console, and returns Playwright's page."""
        self.url = node.url
        status = self.page.goto(node.url + path).status
        assert status == 200 or status in self.expected_statuses, f"{path} has status {status}"
        return self.page

    def status(self, path):
        """Returns the status of a GET request with the page's cookies."""
        return self.page.evaluate("async path => (await fetch(path)).status", path)

    def log_in(self, user, password):
        self.page.get_by_label("User name").fill(user)
        self.page.get_by_label("Password").fill(password)
        self.button("Log in").click()

    def button(self, name):
        """Returns a button of the open dialog, or else of the page."""
        return self._scope().get_by_role("button", name=name, exact=True)

    def _scope(self):
        dialogs = self.page.locator("dialog[open]")
        return dialogs.last if dialogs.count() else self.page

    def submit(self, **fields):
        """Fills the open dialog's fields by name, and submits it."""
        dialog = self.page.locator("dialog[open]")
        for name, value in fields.items():
            control = dialog.locator(f'[name="{name}"]')
            if control.evaluate("control => control.matches('select')"):
                control.select_option(value)
            else:
                control.fill(value)
        dialog.locator("[type=submit]").click()

    def row(self, text):
        """Returns the rows of tables that contain `text`."""
        return self.page.locator("tbody tr").filter(has_text=text)

    def heading(self, label):
        """Returns the heading of a table's column."""
        return self.page.locator("th").filter(has=self.page.get_by_role("link", name=label, exact=True))

    def section(self, label):
        """Returns an entry of the navigation."""
        return self.page.get_by_role("navigation", name="Sections").get_by_role("link", name=label)

    def expect_text(self, text):
        expect(self.page.locator("main")).to_contain_text(text, use_inner_text=True)

    def check_layout(self, name):
        """Checks that the page fits a phone, and saves screenshots if `$OTTLA_SCREENSHOTS` is set."""
        page = self.page
        page.set_viewport_size(NARROW)
        overflow = page.evaluate(
            "document.documentElement.scrollWidth - document.documentElement.clientWidth"
        )
        self._screenshot(f"{name}-narrow")
        assert overflow == 0, f"{name} is {overflow} px wider than the screen"
        page.set_viewport_size(WIDE)
        for scheme in ("dark", "light"):
            page.emulate_media(color_scheme=scheme)
            self._screenshot(f"{name}-{scheme}")

    def _screenshot(self, name):
        if directory := os.environ.get("OTTLA_SCREENSHOTS"):
            # Hiding the caret would insert a style sheet, which the content security policy rejects.
            self.page.screenshot(path=os.path.join(directory, f"{name}.png"), caret="initial")
