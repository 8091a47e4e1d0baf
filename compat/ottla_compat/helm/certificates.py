"""A CA that issues certificates in the form of cert-manager's secrets."""

import os

from ottla_compat.lib import pki


class Authority:
    """A CA with its files in `directory`. `path` is that of its certificate."""

    def __init__(self, directory, name):
        self.path, self._key = (os.path.join(directory, f"{name}.{suffix}") for suffix in ("crt", "key"))
        pki.openssl("genpkey", *pki.EC, "-out", self._key)
        request = ("req", "-x509", "-key", self._key, "-subj", f"/CN={name}", "-out", self.path)
        pki.openssl(*request, "-addext", "keyUsage=keyCertSign")

    def issue(self, common_name, hosts=(), addresses=(), usage="serverAuth", algorithm=pki.EC):
        """Returns `tls.key`, `tls.crt` and `ca.crt`. The key is in PKCS#1 or SEC1 form, as by default."""
        key = pki.openssl("pkey", "-traditional", stdin=pki.openssl("genpkey", *algorithm))
        with open(f"{self._key}.issued", "wb") as file:
            file.write(key)
        request = ["req", "-x509", "-key", file.name, "-subj", f"/CN={common_name}"]
        request += ["-CA", self.path, "-CAkey", self._key, "-addext", "basicConstraints=CA:FALSE"]
        request += ["-addext", f"extendedKeyUsage={usage}"]
        if names := [f"DNS:{host}" for host in hosts] + [f"IP:{address}" for address in addresses]:
            request += ["-addext", f"subjectAltName={','.join(names)}"]
        with open(self.path) as own:
            return {"tls.key": key.decode(), "tls.crt": pki.openssl(*request).decode(), "ca.crt": own.read()}
