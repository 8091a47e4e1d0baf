"""Test certificates and key stores, made by openssl and keytool, and kept in the cache directory.

Every identity NAME has `NAME.key` (PKCS#8), `NAME.crt` (its chain) and `NAME.pem` (both).
"""

import functools
import os
import ssl
import subprocess

from ottla_compat.lib import clients, paths

STORE_PASSWORD, KEY_PASSWORD = "store-secret-3141", "key-secret-2718"
RSA = ("-algorithm", "RSA", "-pkeyopt", "rsa_keygen_bits:2048")
EC = ("-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256")
CA = "basicConstraints=critical,CA:TRUE\nkeyUsage=keyCertSign"
CLIENT = "basicConstraints=CA:FALSE\nextendedKeyUsage=clientAuth"
SERVER = "extendedKeyUsage=serverAuth,clientAuth\nsubjectAltName=IP:127.0.0.1,DNS:localhost"

# The arguments of `issue` for each identity. An issuer precedes the certificates that it signs.
IDENTITIES = {
    "ca": {"subject": "/CN=Test CA", "issuer": None, "extensions": CA},
    "intermediate": {"extensions": CA},
    "node": {"extensions": SERVER, "algorithm": RSA},
    "node-renewed": {"subject": "/CN=node", "extensions": SERVER},
    "node-renamed": {"extensions": SERVER},
    "node-fewer-names": {"subject": "/CN=node", "extensions": SERVER.removesuffix(",DNS:localhost")},
    "node-pss": {"extensions": SERVER, "algorithm": ("-algorithm", "RSA-PSS")},
    "name-a": {"extensions": "subjectAltName=DNS:a.example"},
    "name-b": {"extensions": "subjectAltName=DNS:*.b.example,DNS:kafka.1"},
    "es512": {"algorithm": (*EC[:-1], "ec_paramgen_curve:P-521")},
    "admin": {},
    "alice": {},
    "mallory": {"algorithm": RSA},
    "chained": {"issuer": "intermediate"},
    "version-1": {"extensions": None},
    "pinned": {"issuer": None, "extensions": "basicConstraints=CA:TRUE"},
    "service": {"subject": "/C=DE/O=Shop/OU=Services/CN=Billing"},
    "reversed": {"subject": "/CN=Billing/OU=Services/O=Shop/C=DE"},
    "comma": {"subject": "/O=Shop/CN=Billing,OU=Services"},
    "email": {"subject": "/C=DE/O=Kit, Inc./CN=dn/emailAddress=a@b.c"},
    "unicode": {"subject": "/O=Größe/CN=Zoë"},
    "forged-ca": {"subject": "/CN=Test CA", "issuer": None, "extensions": CA},
    "forged": {"subject": "/CN=admin", "issuer": "forged-ca"},
    "self-signed": {"subject": "/CN=admin", "issuer": None},
    "signed-by-leaf": {"subject": "/CN=admin", "issuer": "mallory"},
    "expired": {"subject": "/CN=admin", "days": 0},
    "server-only": {"subject": "/CN=admin", "extensions": "extendedKeyUsage=serverAuth"},
}


def path(name):
    """Returns the path of a certificate, key or store."""
    return os.path.join(directory(), name)


def read(name):
    with open(path(name)) as file:
        return file.read()


@functools.cache
def directory():
    return clients.once("pki", [__file__], _build)


def client_context(identity=None, version=None):
    """Returns a TLS context that trusts the CA, and presents the certificate of `identity`, if any."""
    context = ssl.create_default_context(cafile=path("ca.crt"))
    if identity:
        context.load_cert_chain(path(f"{identity}.pem"))
    if version:
        context.minimum_version = context.maximum_version = version
    return context


def java_properties(identity):
    """Returns the config of a Java client that authenticates with a certificate."""
    return {
        "security.protocol": "SSL",
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": path("ca.crt"),
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": path(f"{identity}.pem"),
    }


def openssl(*arguments, stdin=b"", cwd=None):
    """Runs openssl. Returns its standard output."""
    done = subprocess.run([paths.need("openssl"), *arguments], input=stdin, capture_output=True, cwd=cwd)
    if done.returncode:
        raise RuntimeError(f"openssl {' '.join(arguments)}: {done.stderr.decode()}")
    return done.stdout


def _build(target):
    def write(name, content):
        with open(os.path.join(target, name), "wb") as file:
            file.write(content)

    def keytool(*arguments):
        clients.run(paths.need("keytool"), "-J-XX:TieredStopAtLevel=1", "-noprompt", *arguments, cwd=target)

    chains = {}
    for serial, (name, options) in enumerate(IDENTITIES.items(), 1):
        options = {"subject": f"/CN={name}", "issuer": "ca", **options}
        key, certificate = issue(target, name, serial, **options)
        chains[name] = certificate + (b"" if options["issuer"] in ("ca", None) else chains[options["issuer"]])
        write(f"{name}.crt", chains[name])
        write(f"{name}.pem", key + chains[name])
    write("trusted.crt", chains["ca"] + chains["pinned"])
    # Java 17 does not read OpenSSL's default encryption, PBES2.
    encrypt = ("pkcs8", "-topk8", "-v1", "PBE-SHA1-3DES", "-passout", f"pass:{KEY_PASSWORD}")
    write("node-encrypted.pem", openssl(*encrypt, "-in", "node.key", cwd=target) + chains["node"])
    write("ca-trusted.crt", openssl("x509", "-trustout", "-addtrust", "clientAuth", stdin=chains["ca"]))
    for name in ("node", "node-renewed", "node-renamed", "node-fewer-names", "node-pss", "name-a", "name-b"):
        export = ("pkcs12", "-export", "-name", "node", "-passout", f"pass:{STORE_PASSWORD}")
        write(f"{name}.p12", openssl(*export, "-in", f"{name}.pem", "-certfile", "ca.crt", cwd=target))
    convert = ("-importkeystore", "-srckeystore", "node.p12", "-srcstorepass", STORE_PASSWORD)
    convert += ("-srcalias", "node", "-deststorepass", STORE_PASSWORD)
    keytool(*convert, "-destkeystore", "node.jks", "-deststoretype", "JKS", "-destkeypass", KEY_PASSWORD)
    keytool(*convert, "-destkeystore", "node-keytool.p12", "-deststoretype", "PKCS12")
    for name in ("name-a", "name-b"):
        source = ("-srckeystore", f"{name}.p12", "-srcstorepass", STORE_PASSWORD, "-srcalias", "node")
        destination = ("-destkeystore", "names.p12", "-deststorepass", STORE_PASSWORD, "-destalias", name)
        keytool("-importkeystore", *source, *destination)
    for store, store_type in (("trusted.jks", "JKS"), ("trusted.p12", "PKCS12")):
        trust = ("-importcert", "-alias", "ca", "-file", "ca.crt", "-storepass", STORE_PASSWORD)
        keytool(*trust, "-keystore", store, "-storetype", store_type)


def issue(target, name, serial, subject, issuer, extensions=CLIENT, algorithm=EC, days=3650, signing=()):
    """Writes `NAME.key`. Returns the key and its certificate, which is self-signed if `issuer` is `None`."""
    key = openssl("genpkey", *algorithm)
    with open(os.path.join(target, f"{name}.key"), "wb") as file:
        file.write(key)
    request = openssl("req", "-new", "-utf8", "-key", f"{name}.key", "-subj", subject, cwd=target)
    sign = ["x509", "-req", "-days", str(days), "-set_serial", str(serial), *signing]
    sign += ["-CA", f"{issuer}.crt", "-CAkey", f"{issuer}.key"] if issuer else ["-signkey", f"{name}.key"]
    if extensions:
        with open(os.path.join(target, "extensions"), "w") as file:
            file.write(extensions)
        sign += ["-extfile", "extensions"]
    return key, openssl(*sign, stdin=request, cwd=target)
