"""The broker under test: one combined node with the listeners of `server.properties`, and its users.

`admin` is a super user. `alice` may use all topics, groups and transactional IDs that start with `alice-`.
`mallory` has no rights. `bob` gets ACLs from single tests, and the other users get quotas.
"""

import contextlib
import os
import shutil
import string

from ottla_compat.lib import acls, broker, cluster, messages, pki, wire
from ottla_compat.security import oauth, sasl

HERE = os.path.dirname(os.path.abspath(__file__))
TLS_LISTENERS = (
    "internal",
    "controller",
    "pem",
    "inline",
    "jks",
    "pkcs12",
    "oneway",
    "mapped",
    "reload",
    "names",
    "pss",
    "sasl",
)
LISTENERS = (*TLS_LISTENERS, "clear", "reauth")
USERS = ("admin", "alice", "bob", "mallory", "producer", "consumer", "creator", "busy", "shared", "nameless")
TOKEN_SECRET = "token-secret-1414"
REAUTH_MS = 3000
TIMEOUT_S = 60

# Each of these principals alone may describe the topic `principal-INDEX`, which identifies it.
PRINCIPALS = (
    *("ANONYMOUS", "alice", "bob", "mallory", "o.hara", "a=b,c", "billing", "KIT-DN"),
    *("CN=alice", "CN=mallory", "CN=chained", "CN=version-1", "CN=pinned", "CN=Zoë,O=Größe"),
    "CN=Billing,OU=Services,O=Shop,C=DE",
    "C=DE,O=Shop,OU=Services,CN=Billing",
    r"CN=Billing\,OU\=Services,O=Shop",
    r"1.2.840.113549.1.9.1=#16056140622e63,CN=dn,O=Kit\, Inc.,C=DE",
)


class Template(string.Template):
    """A template with `@name` placeholders, because mapping rules and JAAS files use `$`."""

    delimiter = "@"


class Server(cluster.Node):
    """`overrides` are appended to `server.properties`."""

    def __init__(self, kind, directory, jwks_url, overrides=None):
        super().__init__(kind, directory, 1, broker.free_port(), {})
        ports = [self.port, *(broker.free_port() for _ in LISTENERS[2::2])]
        self.addresses = dict(zip(LISTENERS, (f"{self.host}:{port + i}" for port in ports for i in (0, 1))))
        self.jwks_url, self.overrides = jwks_url, overrides or {}
        self.reloaded_store, self.jwks_file = self._path("reloaded.p12"), f"file:{self._path('jwks.json')}"
        self.format_options = ["--add-scram", f"SCRAM-SHA-256=[name=alice,password={password('alice')}]"]
        self.environment = {
            "KAFKA_OPTS": f"-Djava.security.auth.login.config={self._path('jaas.conf')} "
            f"-Dalice.password={password('alice')} "
            f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={jwks_url},{self.jwks_file}",
            # No level may log a secret.
            "OTTLA_LOG": "trace",
        }
        os.makedirs(self.directory, exist_ok=True)
        shutil.copy(pki.path("node.p12"), self.reloaded_store)
        with open(self._path("jwks.json"), "w") as file:
            file.write(oauth.jwks())

    def _path(self, name):
        return os.path.join(self.directory, name)

    def _write_properties(self):
        values = {
            **self.addresses,
            "data": self.data,
            "shards": broker.MANY_SHARDS["ottla.shard.count"],
            "pki": pki.directory(),
            "store_password": pki.STORE_PASSWORD,
            "key_password": pki.KEY_PASSWORD,
            "inline_key": " \\\n  ".join(pki.read("node.key").splitlines()),
            "inline_chain": " \\\n  ".join(pki.read("node.crt").splitlines()),
            "reloaded_store": self.reloaded_store,
            "plain_users": " ".join(f'user_{user}="{password(user)}"' for user in USERS),
            "token_secret": TOKEN_SECRET,
            "reauth_ms": REAUTH_MS,
            "jwks_url": self.jwks_url,
            "jwks_file": self.jwks_file,
            "issuer": oauth.ISSUER,
            "audience": oauth.AUDIENCE,
        }
        for name in ("jaas.conf", "server.properties"):
            with open(os.path.join(HERE, name)) as template, open(self._path(name), "w") as file:
                file.write(Template(template.read()).substitute(values))
        with open(self._path("server.properties"), "a") as file:
            file.writelines(f"{name}={value}\n" for name, value in self.overrides.items())
        return self._path("server.properties")

    def start(self, timeout=240.0):
        wire.TLS_CONTEXTS[self.address] = pki.client_context("admin")
        try:
            return super().start(timeout)
        finally:
            del wire.TLS_CONTEXTS[self.address]

    def set_up(self):
        """Creates the ACLs and the SCRAM credentials that the tests share."""
        self.grant(
            *(
                acls.Acl(name, acls.DESCRIBE, acls.TOPIC, f"principal-{i}")
                for i, name in enumerate(PRINCIPALS)
            ),
            *(
                acls.Acl(user, acls.ALL, resource_type, "alice-", acls.PREFIXED)
                for user in ("alice", "CN=alice")
                for resource_type in (acls.TOPIC, acls.GROUP, acls.TRANSACTIONAL_ID)
            ),
        )
        self.set_scram_password(sasl.SCRAM_512, "alice", password("alice"))

    def logs(self):
        """Returns all log output."""
        output = ""
        for name in ("stdout", "stderr", "server"):
            with contextlib.suppress(FileNotFoundError), open(self._log(name), errors="replace") as file:
                output += file.read()
        return output

    def connect(self, listener, certificate=None, tls_version=None, **options):
        """Opens a connection, with TLS if the listener needs it, and without a SASL login."""
        if listener in TLS_LISTENERS:
            options.setdefault("tls", pki.client_context(certificate, tls_version))
        return messages.Connection(self.addresses[listener], TIMEOUT_S, **options)

    def login(self, user, listener="clear", **options):
        """Opens a connection that is authenticated with PLAIN."""
        connection = self.connect(listener, **options)
        assert sasl.login(connection, sasl.PLAIN, user, password(user))["ErrorCode"] == 0
        return connection

    def admin(self):
        return self.connect("internal", "admin")

    def client_login(self, listener, user=None, mechanism=sasl.PLAIN, certificate=None):
        """Returns the connection fields of a job for `drivers`."""
        login = {"address": self.addresses[listener]}
        if listener in TLS_LISTENERS:
            login |= {"ca": pki.path("ca.crt"), "certificate": certificate and pki.path(f"{certificate}.pem")}
        if user and mechanism == sasl.OAUTHBEARER:
            login |= {"mechanism": mechanism, "jwt": oauth.jwt(user)}
        elif user:
            login |= {"mechanism": mechanism, "username": user, "password": password(user)}
        return login

    def grant(self, *rules):
        with self.admin() as admin:
            acls.create(admin, *rules)

    def revoke(self, *rules):
        with self.admin() as admin:
            acls.delete(admin, *rules)

    def create_topic(self, name, *values):
        """Creates a topic with one partition, and with one batch for each value."""
        with self.admin() as admin:
            assert wire.create_topic(admin, name)[0] == 0
            assert cluster.wait(lambda: wire.list_offset(admin, name, 0, wire.LATEST)[0] == 0) is not None
            for value in values:
                assert wire.produce(admin, name, 0, wire.batch([value]))[0] == 0
        return name

    def end_offset(self, topic):
        """Returns the end offset of the first partition, or `None` if the topic does not exist."""
        self.await_metadata()
        with self.admin() as admin:
            error, offset = wire.list_offset(admin, topic, 0, wire.LATEST)
        assert error in (0, 3)
        return None if error else offset

    def await_metadata(self):
        """Waits until the broker has applied all earlier changes of the metadata."""
        marker = acls.Acl("marker", acls.READ, acls.GROUP, os.urandom(8).hex())
        self.grant(marker)

    def set_scram_password(self, mechanism, user, secret):
        """Sets a SCRAM credential, or deletes it if `secret` is `None`."""
        entry, salt = {"Name": user, "Mechanism": list(sasl.HASHES).index(mechanism) + 1}, os.urandom(16)
        change = {"Deletions": [entry]}
        if secret:
            salted = sasl.salted_password(mechanism, secret, salt, 4096)
            change = {"Upsertions": [{**entry, "Iterations": 4096, "Salt": salt, "SaltedPassword": salted}]}
        with self.admin() as admin:
            assert admin.request("AlterUserScramCredentials", 0, **change)["Results"][0]["ErrorCode"] == 0
        self.await_metadata()

    @contextlib.contextmanager
    def quota(self, key, value, **entity):
        """Sets a quota for the duration of the block. An entity name of `None` is the default entity."""
        entity = [{"EntityType": kind.replace("_", "-"), "EntityName": name} for kind, name in entity.items()]

        def alter(admin, **operation):
            entries = [{"Entity": entity, "Ops": [{"Key": key, **operation}]}]
            assert admin.request("AlterClientQuotas", 1, Entries=entries)["Entries"][0]["ErrorCode"] == 0
            self.await_metadata()

        with self.admin() as admin:
            alter(admin, Value=value)
            try:
                yield
            finally:
                alter(admin, Remove=True)


def password(user):
    return f"{user}-secret-42"


def topic_errors(connection, *topics):
    """Returns the error code of each topic in a Metadata response."""
    found = wire.metadata(connection, topics)[1]
    return [found[topic][0] for topic in topics]


def principal(connection):
    """Returns the name of the connection's principal, "super user", "unknown", or "closed"."""
    try:
        errors = topic_errors(connection, *(f"principal-{i}" for i in range(len(PRINCIPALS))))
    except wire.Closed:
        return "closed"
    names = [name for name, error in zip(PRINCIPALS, errors) if error != 29]
    return "super user" if len(names) == len(PRINCIPALS) else " and ".join(names) or "unknown"


def is_closed(connection):
    """Returns `True` if the broker closes the connection without sending another response."""
    try:
        connection.receive()
    except wire.Closed:
        return True
    return False


def alter_broker_configs(connection, configs):
    """Sets dynamic configs of the node, or deletes those that are `None`. Returns `(error, message)`."""
    changes = [
        {"Name": name, "ConfigOperation": int(value is None), "Value": value}
        for name, value in configs.items()
    ]
    resource = {"ResourceType": 4, "ResourceName": "1", "Configs": changes}
    (result,) = connection.request("IncrementalAlterConfigs", 1, Resources=[resource])["Responses"]
    return result["ErrorCode"], result["ErrorMessage"]
