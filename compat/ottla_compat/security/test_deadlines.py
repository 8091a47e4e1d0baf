"""Deadlines of connections that never authenticate. Kafka has only `connections.max.idle.ms` for them."""

import pytest

from ottla_compat.security import sasl
from ottla_compat.security.server import is_closed, principal

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]


def test_attack_14_stalled_connections_are_closed(server):
    with (
        server.login("alice") as authenticated,
        server.connect("pem", tls=None) as before_tls,
        server.connect("sasl") as before_sasl,
        server.connect("clear") as during_sasl,
    ):
        sasl.handshake(during_sasl, sasl.PLAIN)
        assert all(map(is_closed, (before_tls, before_sasl, during_sasl)))
        assert principal(authenticated) == "alice"
