"""Signed JWTs, and an identity provider's JWKS endpoint. openssl computes the signatures."""

import base64
import hmac
import http.server
import json
import threading
import time

from ottla_compat.lib import pki

ISSUER, AUDIENCE = "https://issuer.example", "brokers"
# The key ID and the identity in `pki` of the provider's key for each algorithm.
KEYS = {"RS256": ("rsa", "node"), "ES256": ("ec", "node-renewed"), "ES512": ("p-521", "es512")}


def jwt(subject, algorithm="RS256", key=None, key_id=None, **claims):
    """Returns a token that is valid for ten minutes, unless the arguments differ. `None` removes a claim."""
    default_key_id, default_key = KEYS.get(algorithm, KEYS["RS256"])
    now = int(time.time())
    claims = {"sub": subject, "iss": ISSUER, "aud": AUDIENCE, "iat": now - 600, "exp": now + 600, **claims}
    claims = {name: value for name, value in claims.items() if value is not None}
    header = {"alg": algorithm, "kid": key_id or default_key_id}
    signed = ".".join(_base64(json.dumps(part).encode()) for part in (header, claims))
    return f"{signed}.{_base64(_sign(algorithm, pki.path(f'{key or default_key}.key'), signed.encode()))}"


def jwks():
    """Returns the JSON of the provider's public keys."""
    modulus = pki.openssl("rsa", "-in", pki.path("node.key"), "-noout", "-modulus").decode().split("=")[1]
    point = pki.openssl("pkey", "-in", pki.path("node-renewed.key"), "-pubout", "-outform", "DER")[-64:]
    rsa = {"kty": "RSA", "kid": "rsa", "use": "sig", "n": _base64(bytes.fromhex(modulus)), "e": "AQAB"}
    ec = {"kty": "EC", "kid": "ec", "crv": "P-256", "x": _base64(point[:32]), "y": _base64(point[32:])}
    point = pki.openssl("pkey", "-in", pki.path("es512.key"), "-pubout", "-outform", "DER")[-132:]
    x, y = (_base64(it.lstrip(b"\0")) for it in (point[:66], point[66:]))
    large = {"kty": "EC", "kid": "p-521", "crv": "P-521", "x": x, "y": y}
    padded = rsa | {"kid": "padded", "n": base64.b64encode(bytes.fromhex("00" + modulus)).decode()}
    return json.dumps({"keys": [rsa, ec, large, padded]})


class JwksEndpoint:
    """An HTTP server that returns `jwks()` for every path, and records the paths in `requests`."""

    def __init__(self):
        body, requests = jwks().encode(), []

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                requests.append(self.path)
                self.send_response(200)
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, *_):
                pass

        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.url, self.requests = f"http://127.0.0.1:{self.server.server_port}/jwks", requests
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def close(self):
        self.server.shutdown()
        self.server.server_close()


def _sign(algorithm, key_path, data):
    if algorithm == "none":
        return b""
    if algorithm == "HS256":
        # The key confusion attack: the public key serves as the HMAC secret.
        return hmac.digest(pki.openssl("pkey", "-in", key_path, "-pubout"), data, "sha256")
    signature = pki.openssl("dgst", f"-sha{algorithm[2:]}", "-sign", key_path, stdin=data)
    if algorithm == "RS256":
        return signature
    # JWS concatenates the two integers of the DER sequence.
    integers = pki.openssl("asn1parse", "-inform", "DER", stdin=signature).decode().splitlines()[1:]
    size = 66 if algorithm == "ES512" else 32
    return b"".join(int(line.split(":")[-1], 16).to_bytes(size, "big") for line in integers)


def _base64(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()
