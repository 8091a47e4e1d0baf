"""A node logs in to the catalog, and waits for an external registry. A proxy guards each real server."""

import base64
import itertools
import json
import os
import re
import time
import urllib.parse

import pytest
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from ottla_compat.tables import servers
from ottla_compat.tables.node import Node, Record
from ottla_compat.tables.proxy import Proxy, error_response, json_response
from ottla_compat.tables.samples import EVENT
from ottla_compat.tables.series import Series

pytestmark = [pytest.mark.compat, pytest.mark.ottla_only]

TOPIC = "orders"
UNAUTHORIZED = error_response(401, "NotAuthorizedException")
TOKEN_LIFETIME_S = 2


@pytest.fixture
def lake(new_lake):
    return new_lake("catalog-directory")


@pytest.fixture
def proxy(lake):
    with Proxy(lake.catalog_url) as started:
        yield started


def commit_a_row(node):
    (record,) = node.append(TOPIC, [Record(b"value")])
    node.wait_for_rows(TOPIC, record.offset + 1)


def test_token_is_sent_and_its_refusal_is_reported(lake, proxy, work_dir):
    token = "secret-token"
    accepted = []

    def handle(request):
        return proxy.forward(request) if request.headers["Authorization"] in accepted else UNAUTHORIZED

    proxy.handle = handle
    with Node(work_dir, lake, lake.configs(proxy.url) | {"ottla.iceberg.catalog.token": token}) as node:
        node.create_table(TOPIC, "bytes")
        status = node.wait_for_state(TOPIC, "failing")
        assert "401" in status["failure"]["error"]

        accepted.append(f"Bearer {token}")
        commit_a_row(node)
        assert token not in json.dumps(status) + node.output()


def test_oauth_tokens_are_renewed_when_they_expire_or_are_revoked(lake, proxy, work_dir):
    client = ("the-client", "se:cr&t +=")
    serials = itertools.count()
    expiries = {}
    lifetime_s = TOKEN_LIFETIME_S

    def issue(request):
        form = dict(urllib.parse.parse_qsl(request.body.decode()))
        assert (form["grant_type"], form["scope"]) == ("client_credentials", "lake:write")
        assert client_of(request, form) == client

        token = f"token-{next(serials)}"
        expiries[f"Bearer {token}"] = time.monotonic() + lifetime_s
        return json_response(200, {"access_token": token, "token_type": "bearer", "expires_in": lifetime_s})

    def handle(request):
        if request.target == "/v1/oauth/tokens":
            return issue(request)
        is_valid = time.monotonic() < expiries.get(request.headers["Authorization"], 0)
        return proxy.forward(request) if is_valid else UNAUTHORIZED

    proxy.handle = handle
    configs = {"ottla.iceberg.catalog.credential": ":".join(client)}
    configs["ottla.iceberg.catalog.oauth.scope"] = "lake:write"
    with Node(work_dir, lake, lake.configs(proxy.url) | configs) as node:
        node.create_table(TOPIC, "bytes")
        commit_a_row(node)

        # All tokens so far expire, and the next one lasts.
        lifetime_s = 3600
        time.sleep(TOKEN_LIFETIME_S)
        commit_a_row(node)

        token_count = len(expiries)
        commit_a_row(node)
        assert len(expiries) == token_count

        expiries.clear()
        commit_a_row(node)
        assert client[1] not in node.output()


def client_of(request, form):
    """Returns the id and the secret of a token request. Source: RFC 6749, section 2.3.1."""
    if "client_id" in form:
        return (form["client_id"], form["client_secret"])

    pair = base64.b64decode(request.headers["Authorization"].removeprefix("Basic ")).decode()
    return tuple(map(urllib.parse.unquote_plus, pair.split(":")))


def test_sigv4_signatures_equal_those_of_botocore(lake, proxy, work_dir):
    # As with Amazon S3 Tables, the warehouse is an ARN, and the catalog puts it into all later paths. Every
    # service but S3 encodes such a path a second time for the signature.
    warehouse = "arn:aws:s3tables:eu-west-1:111122223333:bucket/lake"
    prefix = urllib.parse.quote(warehouse, safe="")
    signer = SigV4Auth(Credentials(servers.ACCESS_KEY_ID, servers.SECRET_ACCESS_KEY), "s3tables", "eu-west-1")

    def handle(request):
        check_signature(request, signer, proxy.url)

        path, _, query = request.target.partition("?")
        if path == "/v1/config":
            assert urllib.parse.parse_qsl(query) == [("warehouse", warehouse)]
            return json_response(200, {"defaults": {}, "overrides": {"prefix": prefix}})

        assert path.startswith(f"/v1/{prefix}/")
        request.target = request.target.replace(f"/{prefix}", "", 1)
        return proxy.forward(request)

    proxy.handle = handle
    configs = {
        "ottla.iceberg.catalog.warehouse": warehouse,
        "ottla.iceberg.catalog.sigv4.region": "eu-west-1",
        "ottla.iceberg.catalog.sigv4.service": "s3tables",
    }
    with Node(work_dir, lake, lake.configs(proxy.url) | configs) as node:
        node.create_table(TOPIC, "bytes")
        commit_a_row(node)
        commit_a_row(node)


def check_signature(request, signer, origin):
    pattern = r"AWS4-HMAC-SHA256 Credential=(\S+), ?SignedHeaders=(\S+), ?Signature=(\w+)"
    credential, names, signature = re.fullmatch(pattern, request.headers["Authorization"]).groups()
    headers = {name: request.headers[name] for name in names.split(";")}
    assert {"host", "x-amz-date"} <= headers.keys()

    # botocore would take the hash of the body from this header, so the header is compared with the body.
    unsigned = AWSRequest(request.method, origin + request.target, headers, request.body)
    body_hash = signer.payload(unsigned)
    assert request.headers.get("x-amz-content-sha256", body_hash) == body_hash

    unsigned.context["timestamp"] = headers["x-amz-date"]
    assert credential == signer.scope(unsigned)
    assert signature == signer.signature(
        signer.string_to_sign(unsigned, signer.canonical_request(unsigned)), unsigned
    )


@pytest.mark.parametrize("outage", [None, json_response(503, {})], ids=["no response", "status 503"])
def test_unreachable_registry_means_waiting_and_no_error_rows(outage, node_of, new_lake, work_dir):
    elsewhere = node_of("directory")
    lake = new_lake("directory")

    with (
        Proxy(elsewhere.registry_url) as proxy,
        Node(
            work_dir, lake, {"ottla.registry.listener": "", "ottla.registry.external.url": proxy.url}
        ) as node,
    ):
        proxy.handle = lambda request: outage
        node.create_table(TOPIC, "schema")
        series = Series(node, elsewhere.registry(), TOPIC)
        series.write(EVENT, [{"number": number, "name": None} for number in range(10)])

        status = node.wait_for_state(TOPIC, "failing")
        assert "registry" in status["failure"]["error"]
        assert lake.row_count(TOPIC) == 0

        proxy.handle = proxy.forward
        series.check()


def test_files_that_were_removed_while_the_commit_was_refused_are_written_again(lake, proxy, work_dir):
    with Node(work_dir, lake, lake.configs(proxy.url)) as node:
        node.create_table(TOPIC, "bytes")
        commit_a_row(node)
        committed = set(lake.file_sizes(TOPIC))

        refused = []

        def refuse_commits(request):
            if request.method == "GET":
                return proxy.forward(request)
            refused.append(request)
            return error_response(403, "ForbiddenException")

        proxy.handle = refuse_commits
        node.append(TOPIC, [Record(b"delayed")])
        node.until(lambda: refused, "a commit was refused")

        # After three days, `remove_orphan_files` does the same.
        for url in set(lake.file_sizes(TOPIC)) - committed:
            os.remove(url.removeprefix("file://"))
        proxy.handle = proxy.forward

        node.wait_for_rows(TOPIC, 2)
        assert [row["kafka_value"] for row in lake.rows(TOPIC)] == [b"value", b"delayed"]
