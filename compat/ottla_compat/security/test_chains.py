"""Certificate chains as company CAs issue them. Each extension has chains that it allows and forbids."""

import shutil
import ssl

import pytest

from ottla_compat.lib import pki
from ottla_compat.security.server import principal

pytestmark = [pytest.mark.compat, pytest.mark.full]

A, B, ANY = "1.2.3.1", "1.2.3.2", "2.5.29.32.0"
HAS_A, HAS_B, HAS_ANY = (f"certificatePolicies={policy}" for policy in (A, B, ANY))
REQUIRES = "policyConstraints=critical,requireExplicitPolicy:0"
MAPS = f"policyMappings=critical,{A}:{B}"
QUALIFIED = f"@policy\n[policy]\npolicyIdentifier={A}\nCPS=http://example.com"
PERMITS, EXCLUDES = "nameConstraints=critical,permitted;", "nameConstraints=critical,excluded;"
SHOP = "dirName:name\n[name]\nO=shop"
NAME = "subjectAltName="
PSS = ("-sigopt", "rsa_padding_mode:pss", "-sigopt")

# The extensions of each certificate below the root, separated by blanks. The last one is the leaf, whose
# subject is /O=Shop/CN=app. A dictionary has further arguments of `pki.issue`.
ACCEPTED = {
    "critical policy in leaf": [HAS_A, f"certificatePolicies=critical,{A}"],
    "critical policy in issuer": [f"certificatePolicies=critical,{A}", HAS_B],
    "critical policy with qualifier": ["", f"certificatePolicies=critical,{QUALIFIED}"],
    "required policy": [f"{HAS_A} {REQUIRES}", HAS_A],
    "required policy below anyPolicy": [f"{HAS_ANY} {REQUIRES}", HAS_B],
    "required policy and anyPolicy in leaf": [f"{HAS_A} {REQUIRES}", HAS_ANY],
    "policy required only further down": ["policyConstraints=critical,requireExplicitPolicy:2", ""],
    "mapped policy": [f"{HAS_A} {REQUIRES} {MAPS}", HAS_B],
    "mapping inhibited further down": [
        f"{HAS_A} {REQUIRES},inhibitPolicyMapping:1",
        f"{HAS_A} {MAPS}",
        HAS_B,
    ],
    "anyPolicy inhibited but no policy required": ["inhibitAnyPolicy=critical,0", HAS_ANY],
    "permitted directory name": [PERMITS + SHOP, ""],
    "permitted DNS name": [PERMITS + "DNS:example.com", NAME + "DNS:App.Example.com"],
    "similar to excluded DNS name": [EXCLUDES + "DNS:example.com", NAME + "DNS:myexample.com"],
    "permitted common name": [PERMITS + "DNS:app", ""],
    "common name that is no host": [PERMITS + "DNS:example.com", {"subject": "/CN=Alice Smith"}],
    "common name that is a number": [PERMITS + "DNS:example.com", {"subject": "/CN=1234"}],
    "permitted address": [PERMITS + "IP:10.0.0.0/255.0.0.0", NAME + "IP:10.1.2.3"],
    "permitted email domain": [PERMITS + "email:.example.com", NAME + "email:a@b.example.com"],
    "permitted URI": [PERMITS + "URI:example.com", NAME + "URI:spiffe://example.com/app"],
    "constraint of another form": [PERMITS + "email:example.com", NAME + "DNS:other.com"],
    "issuer for any purpose": ["extendedKeyUsage=anyExtendedKeyUsage", "extendedKeyUsage=clientAuth"],
    "issuer for servers": ["extendedKeyUsage=critical,serverAuth", "extendedKeyUsage=critical,clientAuth"],
    "Netscape client": ["", "nsCertType=client"],
    "unknown extension": ["1.2.3.4=DER:0500", "1.2.3.4=DER:0500"],
    "path length": ["basicConstraints=critical,CA:TRUE,pathlen:1", "", ""],
    "longest PSS salt": [{"algorithm": pki.RSA}, {"signing": (*PSS, "rsa_pss_saltlen:max")}],
    "PSS key": [{"algorithm": ("-algorithm", "RSA-PSS")}, ""],
    "SHA-512 on P-256": ["", {"signing": ("-sha512",)}],
}
REJECTED = {
    "required policy is missing": [f"{HAS_A} {REQUIRES}", ""],
    "required policy differs": [f"{HAS_A} {REQUIRES}", HAS_B],
    "policy required after one certificate": ["policyConstraints=critical,requireExplicitPolicy:1", ""],
    "policy required by the leaf": ["", REQUIRES],
    "policy that was mapped away": [f"{HAS_A} {REQUIRES} {MAPS}", HAS_A],
    "inhibited mapping": [f"{HAS_A} {REQUIRES},inhibitPolicyMapping:0", f"{HAS_A} {MAPS}", HAS_B],
    "mapping of anyPolicy": [f"{HAS_ANY} policyMappings={ANY}:{B}", HAS_B],
    "inhibited anyPolicy": [f"{HAS_A} {REQUIRES} inhibitAnyPolicy=critical,0", HAS_ANY],
    "other directory name": [PERMITS + SHOP, {"subject": "/O=Bank/CN=app"}],
    "excluded directory name": [EXCLUDES + SHOP, {"subject": "/O=SHOP/CN=app"}],
    "excluded directory name in wide letters": [EXCLUDES + SHOP, {"subject": "/O=\uff33hop/CN=app"}],
    "other directory name of an issuer": [PERMITS + SHOP, {"subject": "/O=Bank/CN=CA"}, ""],
    "other DNS name": [PERMITS + "DNS:example.com", NAME + "DNS:a.example.com,DNS:myexample.com"],
    "excluded DNS name": [EXCLUDES + "DNS:example.com", "", NAME + "DNS:a.example.com"],
    "constraint that is not critical": ["nameConstraints=permitted;DNS:example.com", NAME + "DNS:other.com"],
    "other common name": [PERMITS + "DNS:example.com", ""],
    "other address": [PERMITS + "IP:10.0.0.0/255.0.0.0", NAME + "IP:11.1.2.3"],
    "other email domain": [PERMITS + "email:example.com", NAME + "email:a@b.example.com"],
    "other email in subject": [
        PERMITS + "email:example.com",
        {"subject": "/CN=app/emailAddress=a@other.com"},
    ],
    "other URI": [PERMITS + "URI:example.com", NAME + "URI:spiffe://example.com@other.com/app"],
    "leaf for servers": ["", "extendedKeyUsage=serverAuth"],
    "leaf that may not sign": ["", "keyUsage=keyAgreement"],
    "issuer that may not sign certificates": ["keyUsage=digitalSignature", ""],
    "issuer that is no CA": ["basicConstraints=CA:FALSE", ""],
    "Netscape server": ["", "nsCertType=server"],
    "unknown critical extension in leaf": ["", "1.2.3.4=critical,DER:0500"],
    "unknown critical extension in issuer": ["1.2.3.4=critical,DER:0500", ""],
    "path too long": ["basicConstraints=critical,CA:TRUE,pathlen:0", "", ""],
    "expired issuer": [{"days": -1}, ""],
}


def is_served(server, directory, chain):
    for name in ("ca.crt", "ca.key"):
        shutil.copy(pki.path(name), directory)
    issuer, certificates = "ca", b""
    for index, link in enumerate(chain):
        name, is_leaf = f"link-{index}", index == len(chain) - 1
        options = {"subject": f"/O=Shop/CN={'app' if is_leaf else f'CA {index}'}", "extensions": ""}
        options |= link if isinstance(link, dict) else {"extensions": link.replace(" ", "\n")}
        if "basicConstraints" not in options["extensions"]:
            is_ca = "FALSE" if is_leaf else "TRUE"
            options["extensions"] = f"basicConstraints=critical,CA:{is_ca}\n{options['extensions']}"
        key, certificate = pki.issue(directory, name, 1000 + index, issuer=issuer, **options)
        (directory / f"{name}.crt").write_bytes(certificate)
        issuer, certificates = name, certificate + certificates
    (directory / "client.pem").write_bytes(key + certificates)
    context = pki.client_context()
    context.load_cert_chain(directory / "client.pem")
    try:
        with server.connect("pem", tls=context) as connection:
            return principal(connection) != "closed"
    except (ssl.SSLError, ConnectionError):
        return False


@pytest.mark.parametrize("case", ACCEPTED)
def test_chain_is_accepted(server, tmp_path, case):
    assert is_served(server, tmp_path, ACCEPTED[case])


@pytest.mark.parametrize("case", REJECTED)
def test_chain_is_rejected(server, tmp_path, case):
    assert not is_served(server, tmp_path, REJECTED[case])
