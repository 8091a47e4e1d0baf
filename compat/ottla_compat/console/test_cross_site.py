"""Attacks from another web site that is open in the same browser."""

import http.server
import threading

import pytest

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]

# The field's name and value form valid JSON, which a form can send without a preflight request.
FORM = """<form method="post" enctype="text/plain" action="{url}/api/v1/topics/t/records">
<input name='{{"value":"' value='"}}'><button>Send</button></form>"""

FETCH = """async ([url, options]) => {
  try {
    const response = await fetch(url, options);
    return response.type === "opaque" ? "opaque" : await response.text();
  } catch {
    return "blocked";
  }
}"""


@pytest.fixture(params=["attacker.test", "127.0.0.1"])
def attacker(request, browser, node):
    """A page of another site, or of another port of the same host."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.send_header("Content-Type", "text/html")
            self.end_headers()
            frame = f'<iframe src="{node.url}/topics"></iframe>'
            self.wfile.write((FORM.format(url=node.url) + frame).encode())

        def log_message(self, *_):
            pass

    with (
        http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server,
        browser.new_context() as context,
    ):
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        try:
            page = context.new_page()
            page.goto(f"http://{request.param}:{server.server_port}/")
            yield page
        finally:
            server.shutdown()
            thread.join()


def test_other_site_cannot_change_read_or_frame_the_console(attacker, node):
    node.create_topic("t")
    records = f"{node.url}/api/v1/topics/t/records"
    post = {"method": "POST", "body": '{"value": "forged"}'}
    headers = {"Content-Type": "application/json", "X-Ottla-Console": "1"}
    for url, options in [
        (records, {}),
        (records, {**post, "headers": headers}),
        (records, {**post, "headers": headers, "mode": "no-cors"}),
        (f"{node.url}/api/v1/topics/t?confirm=t", {"method": "DELETE", "headers": headers}),
    ]:
        assert attacker.evaluate(FETCH, [url, options]) in ("blocked", "opaque")
    assert "Create topic" not in attacker.frames[1].content()
    with attacker.expect_response(records) as response:
        attacker.get_by_role("button").click()
    assert response.value.status == 403
    assert node.api("/topics/t/records")["records"] == []


def test_rebound_name_is_rejected(browser, node):
    with browser.new_context() as context:
        response = context.new_page().goto(node.url.replace("127.0.0.1", "attacker.test") + "/api/v1/topics")
        assert not response.ok
        assert "ottla.http.allowed.hosts" in response.text()
