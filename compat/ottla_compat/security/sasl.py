"""The client side of SASL at wire level, in steps that a test can alter."""

import base64
import hashlib
import hmac
import secrets

PLAIN, SCRAM_256, SCRAM_512, OAUTHBEARER = "PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"
MECHANISMS = (PLAIN, SCRAM_256, SCRAM_512, OAUTHBEARER)
HASHES = {SCRAM_256: "sha256", SCRAM_512: "sha512"}


def handshake(connection, mechanism, version=1):
    """Returns the error code of a SaslHandshake."""
    return connection.request("SaslHandshake", version, Mechanism=mechanism)["ErrorCode"]


def authenticate(connection, message):
    """Returns the response to a SaslAuthenticate."""
    return connection.request("SaslAuthenticate", 2, AuthBytes=message)


def login(connection, mechanism, user, secret, authzid="", extensions=""):
    """Runs a whole exchange. `secret` is the password or the JWT. Returns the last response."""
    assert handshake(connection, mechanism) == 0
    if mechanism == PLAIN:
        return authenticate(connection, plain(user, secret, authzid))
    if mechanism == OAUTHBEARER:
        response = authenticate(connection, bearer(secret, authzid))
        # A challenge reports an error, which the client must acknowledge.
        return authenticate(connection, b"\x01") if response["AuthBytes"] else response
    scram = Scram(mechanism, user, secret, authzid, extensions)
    response = authenticate(connection, scram.first())
    if response["ErrorCode"] == 0:
        response = authenticate(connection, scram.final(response["AuthBytes"]))
    if response["ErrorCode"] == 0:
        assert response["AuthBytes"] == scram.server_final
    return response


def plain(user, password, authzid=""):
    return f"{authzid}\0{user}\0{password}".encode()


def bearer(jwt, authzid=""):
    return f"{_gs2_header(authzid)}\x01auth=Bearer {jwt}\x01\x01".encode()


def salted_password(mechanism, password, salt, iterations):
    return hashlib.pbkdf2_hmac(HASHES[mechanism], password.encode(), salt, iterations)


class Scram:
    """The messages of one exchange (RFC 5802)."""

    def __init__(self, mechanism, user, password, authzid="", extensions=""):
        self.mechanism, self.password, self.header = mechanism, password, _gs2_header(authzid)
        name = user.replace("=", "=3D").replace(",", "=2C")
        self.bare = f"n={name},r={secrets.token_hex(12)}{extensions}"
        self.server_final = None

    def first(self):
        return (self.header + self.bare).encode()

    def final(self, challenge, nonce_prefix="", proof_size=None):
        """Returns the final message, and stores the expected response in `server_final`."""
        fields = dict(field.split("=", 1) for field in challenge.decode().split(","))
        digest = HASHES[self.mechanism]
        salted = salted_password(
            self.mechanism, self.password, base64.b64decode(fields["s"]), int(fields["i"])
        )
        unproven = b"c=%s,r=%s" % (
            base64.b64encode(self.header.encode()),
            (nonce_prefix + fields["r"]).encode(),
        )
        signed = b",".join((self.bare.encode(), challenge, unproven))
        client_key, server_key = (hmac.digest(salted, key, digest) for key in (b"Client Key", b"Server Key"))
        signature = hmac.digest(hashlib.new(digest, client_key).digest(), signed, digest)
        self.server_final = b"v=" + base64.b64encode(hmac.digest(server_key, signed, digest))
        proof = bytes(a ^ b for a, b in zip(client_key, signature))
        return unproven + b",p=" + base64.b64encode(proof[:proof_size])


def _gs2_header(authzid):
    return f"n,a={authzid}," if authzid else "n,,"
