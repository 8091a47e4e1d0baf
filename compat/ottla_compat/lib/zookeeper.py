"""A real ZooKeeper server from Kafka's jars, and access to its znodes through kazoo.

`zookeeper_cluster` has the brokers that use it.
"""

import contextlib
import glob
import json
import logging
import os
import signal
import subprocess
import typing
import uuid

from kazoo.client import KazooClient
from kazoo.exceptions import NoNodeError
from kazoo.security import ACL, Id, make_digest_acl_credential

from ottla_compat.lib import broker, clients, cluster, paths, pki

# The Kafka release whose ZooKeeper (3.8.4) is the default. Kafka 2.8.2 has 3.5.9, and 2.4.1 has 3.5.7.
KAFKA_VERSION = "3.9.1"
# A server of this release runs with the other jars of Kafka 2.8.2. It is that of wurstmeister's image.
OLD_RELEASE = "3.4.13"
SASL_USER, SASL_PASSWORD = "kafka", "zookeeper-secret-1414"
# The tests' own connection has this identity of the scheme `digest`, to which no ACL applies.
SUPER_USER, SUPER_PASSWORD = "super", "super-secret-1732"
DIGEST_MODULE = "org.apache.zookeeper.server.auth.DigestLoginModule"

# Kazoo logs every reconnection, and the tests stop the server on purpose.
logging.getLogger("kazoo").setLevel(logging.CRITICAL)


def jvm(version, directory):
    """Returns the command line, without the main class, of a quickly starting JVM of an old Kafka release.

    The JVM logs to `server.log` in `directory`.
    """
    jars = sorted(glob.glob(f"{paths.kafka_libs('2.8.2' if version == OLD_RELEASE else version)}/*.jar"))
    if version == OLD_RELEASE:
        jars = [jar for jar in jars if "zookeeper" not in os.path.basename(jar)]
        jars += glob.glob(clients.once("zookeeper-old", [__file__], _download_old_release) + "/*.jar")
    # pom.xml adds log4j 2 for Kafka 4. These releases have their own binding, to log4j 1.
    jars = [
        jar for jar in jars if not os.path.basename(jar).startswith(("log4j-api", "log4j-core", "log4j-slf"))
    ]
    return [
        paths.java(),
        "-Xmx384m",
        "-XX:TieredStopAtLevel=1",
        "-XX:+UseSerialGC",
        "-XX:-UsePerfData",
        "-Xverify:none",
        f"-Dkafka.logs.dir={directory}",
        f"-Dlog4j.configuration=file:{paths.COMPAT}/kafka/log4j-zookeeper.properties",
        "-cp",
        ":".join(jars),
    ]


def _download_old_release(target):
    artifact = f"-Dartifact=org.apache.zookeeper:zookeeper:{OLD_RELEASE}"
    options = ("--quiet", "--batch-mode", artifact, f"-DoutputDirectory={target}")
    clients.run(paths.need("mvn"), "dependency:copy", *options, cwd=target)


def write_properties(path, values):
    """Writes a properties file without the keys whose value is `None`. Returns `path`."""
    with open(path, "w") as file:
        file.writelines(f"{name}={value}\n" for name, value in values.items() if value is not None)
    return path


class Server:
    """A standalone ZooKeeper server. `stop` and `start` restart it with its data.

    With `has_sasl`, it accepts DIGEST-MD5 logins of `SASL_USER`; see `client_environment`. With `has_tls`, it
    also listens on `tls_address`, and requires a certificate of the test CA there; see `client_configs`.
    `address` always accepts anonymous plaintext connections. `configs` are added to zoo.cfg.
    """

    def __init__(self, directory, has_sasl=False, has_tls=False, configs=None, version=KAFKA_VERSION):
        self.directory, self.has_sasl, self.has_tls, self.version = directory, has_sasl, has_tls, version
        self.port = broker.free_port()
        self.address, self.tls_address = f"127.0.0.1:{self.port}", f"127.0.0.1:{self.port + 1}"
        self.configs = configs or {}
        self.process = self.client = None
        os.makedirs(directory, exist_ok=True)

    def start(self):
        super_digest = make_digest_acl_credential(SUPER_USER, SUPER_PASSWORD)
        options = [f"-Dzookeeper.DigestAuthenticationProvider.superDigest={super_digest}"]
        if self.has_sasl:
            options.append(self._jaas_option("Server", f'user_{SASL_USER}="{SASL_PASSWORD}"'))
        main = ["org.apache.zookeeper.server.ZooKeeperServerMain", self._write_config()]
        with open(os.path.join(self.directory, "output.log"), "ab") as output:
            self.process = subprocess.Popen(
                [*jvm(self.version, self.directory), *options, *main],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )
        cluster.wait(lambda: self.process.poll() is not None or broker.port_is_open(self.port), 120)
        if self.process.poll() is not None:
            raise broker.StartFailed(f"ZooKeeper exited during startup: see the logs in {self.directory}")
        self.client = KazooClient(
            self.address, timeout=30, auth_data=[("digest", f"{SUPER_USER}:{SUPER_PASSWORD}")]
        )
        self.client.start(timeout=120)
        return self

    def _write_config(self):
        values = {
            "dataDir": os.path.join(self.directory, "data"),
            "clientPort": self.port,
            "clientPortAddress": "127.0.0.1",
            "maxClientCnxns": 0,
            "admin.enableServer": "false",
            "tickTime": 500,
            "maxSessionTimeout": 60_000,
            "forceSync": "no",
            "preAllocSize": 1024,
        }
        if self.has_sasl:
            values["authProvider.sasl"] = "org.apache.zookeeper.server.auth.SASLAuthenticationProvider"
        if self.has_tls:
            values |= {
                "secureClientPort": self.port + 1,
                "secureClientPortAddress": "127.0.0.1",
                "serverCnxnFactory": "org.apache.zookeeper.server.NettyServerCnxnFactory",
                "authProvider.x509": "org.apache.zookeeper.server.auth.X509AuthenticationProvider",
                "ssl.keyStore.location": pki.path("node.p12"),
                "ssl.keyStore.password": pki.STORE_PASSWORD,
                "ssl.trustStore.location": pki.path("trusted.jks"),
                "ssl.trustStore.password": pki.STORE_PASSWORD,
                "ssl.clientAuth": "need",
            }
        return write_properties(os.path.join(self.directory, "zoo.cfg"), values | self.configs)

    def _jaas_option(self, section, options):
        path = os.path.join(self.directory, f"{section.lower()}-jaas.conf")
        with open(path, "w") as file:
            file.write(f"{section} {{\n  {DIGEST_MODULE} required\n  {options};\n}};\n")
        return f"-Djava.security.auth.login.config={path}"

    def stop(self):
        if self.client:
            self.client.stop()
            self.client.close()
        if self.process:
            self.process.send_signal(signal.SIGKILL)
            self.process.wait()
        self.process = self.client = None

    def chroot(self, path=None):
        """Returns the znodes under `path` (`""` for the root), by default under a new unique path.

        The path is not created: Kafka creates it at its first start, and so does `Chroot.write`.
        """
        return Chroot(self, f"/case-{uuid.uuid4().hex[:8]}/kafka" if path is None else path)

    def client_configs(self):
        """Returns the broker configs, besides `zookeeper.connect`, for this server's security."""
        configs = {"zookeeper.set.acl": "true"} if self.has_sasl or self.has_tls else {}
        if self.has_tls:
            configs |= {
                "zookeeper.ssl.client.enable": "true",
                "zookeeper.clientCnxnSocket": "org.apache.zookeeper.ClientCnxnSocketNetty",
                "zookeeper.ssl.keystore.location": pki.path("node.p12"),
                "zookeeper.ssl.keystore.password": pki.STORE_PASSWORD,
                "zookeeper.ssl.keystore.type": "PKCS12",
                "zookeeper.ssl.truststore.location": pki.path("trusted.jks"),
                "zookeeper.ssl.truststore.password": pki.STORE_PASSWORD,
            }
        return configs

    def client_environment(self):
        """Returns the environment with which a broker logs in: `KAFKA_OPTS` names a JAAS file."""
        login = f'username="{SASL_USER}"\n  password="{SASL_PASSWORD}"'
        return {"KAFKA_OPTS": self._jaas_option("Client", login)} if self.has_sasl else {}

    def __enter__(self):
        try:
            return self.start()
        except BaseException:
            self.stop()
            raise

    def __exit__(self, *_):
        self.stop()


class Znode(typing.NamedTuple):
    """One znode of a dump. Any write to the znode or to its ACL, and re-creating it, changes the value."""

    data: bytes | None
    version: int
    # `(permissions, scheme, ID)` of each entry.
    acls: tuple
    is_ephemeral: bool
    czxid: int
    mzxid: int


class Chroot:
    """The znodes of one Kafka cluster, accessed as the super user. Paths are relative to the chroot."""

    def __init__(self, server, path):
        self.server, self.path = server, path
        # The value of `zookeeper.connect`.
        self.connect = (server.tls_address if server.has_tls else server.address) + path

    @property
    def client(self):
        """The server's `KazooClient`, whose paths are absolute: prefix them with `path`."""
        return self.server.client

    def exists(self, path):
        return self.client.exists(self.path + path) is not None

    def read(self, path):
        """Returns the bytes of a znode, or `None` if they are null. Raises `NoNodeError`."""
        return self.client.get(self.path + path)[0]

    def read_json(self, path):
        return json.loads(self.read(path))

    def children(self, path):
        """Returns the sorted names of the children, and none if the znode does not exist."""
        try:
            return sorted(self.client.get_children(self.path + path))
        except NoNodeError:
            return []

    def write(self, path, value=b"", is_ephemeral=False):
        """Sets or creates a znode, with its parents. `value` is bytes, a string, or a dict for JSON."""
        value = json.dumps(value) if isinstance(value, dict) else value
        value = value.encode() if isinstance(value, str) else value
        if self.exists(path):
            self.client.set(self.path + path, value)
        else:
            self.client.create(self.path + path, value, ephemeral=is_ephemeral, makepath=True)

    def delete(self, path):
        """Deletes a znode with its descendants, if it exists."""
        self.client.delete(self.path + path, recursive=True)

    def dump(self):
        """Returns `{path: Znode}` of the whole tree, parents first. The root has the path `""`."""
        found, level = {}, [""]
        while level:
            calls = (self.client.get_async, self.client.get_acls_async, self.client.get_children_async)
            pending = [(path, [call(self.path + path or "/") for call in calls]) for path in level]
            level = []
            for path, results in pending:
                with contextlib.suppress(NoNodeError):
                    (data, stat), (acls, _), children = (result.get() for result in results)
                    acls = tuple((acl.perms, acl.id.scheme, acl.id.id) for acl in acls)
                    is_ephemeral = stat.ephemeralOwner != 0
                    found[path] = Znode(data, stat.version, acls, is_ephemeral, stat.czxid, stat.mzxid)
                    level += [f"{path}/{name}" for name in sorted(children)]
            level = [path for path in level if self.path + path != "/zookeeper"]
        return found

    def restore(self, dump):
        """Replaces the tree with the persistent znodes of a dump, with their versions and ACLs."""
        for name in set(self.children("")) - {"zookeeper"}:
            self.delete(f"/{name}")
        self.client.ensure_path(self.path or "/")
        pending = []
        for path, znode in dump.items():
            if path and not znode.is_ephemeral:
                acls = [ACL(permissions, Id(*identity)) for permissions, *identity in znode.acls]
                pending.append(self.client.create_async(self.path + path, znode.data, acls))
                pending += [self.client.set_async(self.path + path, znode.data) for _ in range(znode.version)]
        for result in pending:
            result.get()


def differences(before, after):
    """Returns the sorted keys whose values differ between two dumps, or between two `file_digests`."""
    return sorted(key for key in before.keys() | after.keys() if before.get(key) != after.get(key))
