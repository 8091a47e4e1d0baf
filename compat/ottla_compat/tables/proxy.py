"""An HTTP proxy with which a test checks, delays or breaks the requests to a real server."""

import contextlib
import dataclasses
import email.message
import http.client
import http.server
import json
import threading
import traceback

# The proxy sets these itself, because it sends each body in one piece.
FRAMING_HEADERS = ("connection", "content-length", "transfer-encoding")


@dataclasses.dataclass
class Request:
    method: str
    # The path and the query, as they were sent.
    target: str
    headers: email.message.Message
    body: bytes


@dataclasses.dataclass
class Response:
    status: int
    body: bytes
    headers: dict


def json_response(status, document):
    return Response(status, json.dumps(document).encode(), {"Content-Type": "application/json"})


def error_response(status, kind):
    """Returns an error in the format of Iceberg's REST API."""
    return json_response(status, {"error": {"message": "sent by the proxy", "type": kind, "code": status}})


class Proxy:
    """A proxy at `url` for the server at `upstream_url`.

    It calls `handle(request)` on a thread for each connection. That returns a `Response`, or `None` to close
    the connection without one. The default is `forward`. An exception in it fails the test at the end.
    """

    def __init__(self, upstream_url):
        self.handle = self.forward
        self._upstream = upstream_url.removeprefix("http://")
        self._server = _Server(("127.0.0.1", 0), _Handler)
        self._server.proxy = self
        self._failures = []
        self.url = f"http://127.0.0.1:{self._server.server_port}"

    def __enter__(self):
        threading.Thread(target=self._server.serve_forever, args=(0.05,), daemon=True).start()
        return self

    def __exit__(self, *_):
        self._server.shutdown()
        self._server.server_close()
        assert not self._failures, self._failures[0]

    def forward(self, request):
        """Returns the server's response."""
        with contextlib.closing(http.client.HTTPConnection(self._upstream, timeout=60)) as connection:
            connection.request(request.method, request.target, request.body, _unframed(request.headers))
            response = connection.getresponse()

            headers = _unframed(response.headers)
            if request.method == "HEAD":
                headers["Content-Length"] = response.headers.get("Content-Length", "0")
            return Response(response.status, response.read(), headers)

    def _respond(self, request):
        try:
            return self.handle(request)
        except Exception:
            self._failures.append(traceback.format_exc())
            return None


class _Server(http.server.ThreadingHTTPServer):
    request_queue_size = 128


class _Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self):
        # The tests kill the clients.
        with contextlib.suppress(ConnectionError):
            super().handle()

    def _serve(self):
        size = int(self.headers.get("Content-Length", 0))
        body = self.rfile.read(size)
        if len(body) < size:
            raise ConnectionAbortedError()

        response = self.server.proxy._respond(Request(self.command, self.path, self.headers, body))
        if response is None:
            self.close_connection = True
            return

        self.send_response_only(response.status)
        for name, value in ({"Content-Length": len(response.body)} | response.headers).items():
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(response.body)

    do_DELETE = do_GET = do_HEAD = do_POST = do_PUT = _serve


def _unframed(headers):
    return {name: value for name, value in headers.items() if name.lower() not in FRAMING_HEADERS}
