"""Clusters that are configured only by variables, as users of the three common Kafka images write them.

`verify(case, launcher)` runs one of `CASES`. A launcher has two methods:

* `start(nodes)` starts every `Node`, under its name as the host name, with its files, and with its client
  port published under the same number. It returns when all nodes are ready.
* `address(port)` returns the `HOST:PORT` at which the test reaches a published port.

Every port has five digits and belongs to one node, so that a launcher can run the nodes on one machine.
"""

import dataclasses
import subprocess

from ottla_compat.lib import paths, pki

TIMEOUT_S = 90
SECRETS = "/etc/kafka/secrets"
BITNAMI_CONFIG = "/bitnami/kafka/config"
CLIENT_PORT = 29092
PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"
# The last character has stray bits. Confluent's examples use this id.
CONFLUENT_ID = "MkU3OEVBNTcwNTJENDM2Qk"


@dataclasses.dataclass
class Node:
    """One container. A value of `files` is the text, or a `Store`. `port` is the port to publish, if any."""

    name: str
    environment: dict
    files: dict = dataclasses.field(default_factory=dict)
    port: int | None = CLIENT_PORT

    def contents(self):
        """Returns the bytes of each file, by its path in the container."""
        return {path: it.read() if isinstance(it, Store) else it.encode() for path, it in self.files.items()}


@dataclasses.dataclass
class Store:
    """A file of the test certificates."""

    name: str

    def read(self):
        with open(pki.path(self.name), "rb") as file:
            return file.read()


@dataclasses.dataclass
class Case:
    """The nodes, the configs of a client that is served, and the changes to them that get it rejected."""

    nodes: list
    client: dict = dataclasses.field(default_factory=dict)
    rejected: dict | None = None


def verify(case, launcher):
    """Starts the nodes, and checks that kcat can produce, and consume in a group."""
    launcher.start(case.nodes)
    bootstrap = launcher.address(next(node.port for node in case.nodes if node.port))

    def kcat(configs, *arguments):
        configs = {key: pki.path(it.name) if isinstance(it, Store) else it for key, it in configs.items()}
        options = [word for key, value in configs.items() if value for word in ("-X", f"{key}={value}")]
        return [paths.need("kcat"), "-b", bootstrap, "-m", str(TIMEOUT_S), *options, *arguments]

    def run(*arguments, text=""):
        command = kcat(case.client, *arguments)
        done = subprocess.run(command, input=text, capture_output=True, text=True, timeout=TIMEOUT_S)
        assert done.returncode == 0, f"{command}: {done.stderr}"
        return done.stdout

    run("-P", "-t", "greetings", text="hello\n")
    assert run("-X", "auto.offset.reset=earliest", "-c", "1", "-G", "readers", "greetings") == "hello\n"
    if case.rejected:
        command = kcat(case.client | case.rejected, "-L")
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as client:
            is_rejected = any("uthentication failed" in it or "certificate req" in it for it in client.stderr)
            client.kill()
        assert is_rejected, f"{command} was not rejected"


def _variables(prefix="KAFKA_", **values):
    return {prefix + name: str(value) for name, value in values.items()}


def _listeners(protocols, number=0):
    """Returns the variables of a broker with a listener for its cluster and one for the host."""
    (inner, _), (outer, _) = protocols.items()
    inner_port, outer_port = 19092 + 100 * number, CLIENT_PORT + 100 * number
    return {
        "LISTENERS": f"{inner}://:{inner_port},{outer}://0.0.0.0:{outer_port}",
        "ADVERTISED_LISTENERS": f"{inner}://kafka-{number}:{inner_port},{outer}://localhost:{outer_port}",
        "LISTENER_SECURITY_PROTOCOL_MAP": ",".join(
            f"{name}:{protocol}" for name, protocol in ({"CONTROLLER": "PLAINTEXT"} | protocols).items()
        ),
        "INTER_BROKER_LISTENER_NAME": inner,
    }


def _single(protocols=None):
    """Returns the variables, without a prefix, of a combined node. By default it has one client listener."""
    listeners = {
        "LISTENERS": f"PLAINTEXT://:{CLIENT_PORT}",
        "ADVERTISED_LISTENERS": f"PLAINTEXT://localhost:{CLIENT_PORT}",
    }
    listeners = _listeners(protocols) if protocols else listeners
    return listeners | {
        "LISTENERS": listeners["LISTENERS"] + ",CONTROLLER://:19093",
        "NODE_ID": 1,
        "PROCESS_ROLES": "broker,controller",
        "CONTROLLER_LISTENER_NAMES": "CONTROLLER",
        "CONTROLLER_QUORUM_VOTERS": "1@kafka-0:19093",
        "GROUP_INITIAL_REBALANCE_DELAY_MS": 0,
    }


def _apache(values, **others):
    values = _variables(**values, OFFSETS_TOPIC_REPLICATION_FACTOR=1, HEAP_OPTS="-Xmx1g")
    return values | {"CLUSTER_ID": "4L6g3nShT-eMCtK--X86sw"} | others


def _confluent(values, **others):
    values = _variables(**values, OFFSETS_TOPIC_REPLICATION_FACTOR=1, JMX_PORT=9101, JMX_HOSTNAME="localhost")
    return values | {"CLUSTER_ID": CONFLUENT_ID, "KAFKA_LOG4J_LOGGERS": "kafka.controller=WARN"} | others


def _bitnami(values, **others):
    """The image's own file has the replication factors, and its cluster id need not be a UUID."""
    image = {"KAFKA_KRAFT_CLUSTER_ID": "my-cluster", "ALLOW_PLAINTEXT_LISTENER": "yes"}
    return _variables("KAFKA_CFG_", **values) | image | others


def _separate(style, controller_count, is_dynamic=False, derives_listeners=False):
    """Returns a case with controllers and two brokers."""
    addresses = {10 + it: f"controller-{it}:{19093 + 100 * it}" for it in range(controller_count)}
    common = {"CONTROLLER_LISTENER_NAMES": "CONTROLLER", "GROUP_INITIAL_REBALANCE_DELAY_MS": 0}
    others = {}
    if is_dynamic:
        common["CONTROLLER_QUORUM_BOOTSTRAP_SERVERS"] = ",".join(addresses.values())
    else:
        common["CONTROLLER_QUORUM_VOTERS"] = ",".join(f"{id}@{it}" for id, it in addresses.items())
    if is_dynamic and controller_count > 1:
        voters = (f"{id}@{address}:directoryOfTheVoter{id}A" for id, address in addresses.items())
        others["KAFKA_INITIAL_CONTROLLERS"] = ",".join(voters)
    nodes = []
    for id, address in addresses.items():
        name, port = address.split(":")
        own = {"NODE_ID": id, "PROCESS_ROLES": "controller", "LISTENERS": f"CONTROLLER://:{port}"}
        own["ADVERTISED_LISTENERS"] = f"CONTROLLER://{address}" if is_dynamic else ""
        nodes.append(Node(name, style(common | own, **others), port=None))
    for number in range(2):
        own = {"NODE_ID": number, "PROCESS_ROLES": "broker"}
        own |= _listeners(TWO_LISTENERS, number)
        if derives_listeners:
            del own["LISTENERS"]
        nodes.append(Node(f"kafka-{number}", style(common | own), port=CLIENT_PORT + 100 * number))
    return Case(nodes)


def _case(environment, files=None, **options):
    return Case([Node("kafka-0", environment, files or {})], **options)


# PLAIN, because Debian's kcat sends a wrong SCRAM nonce (librdkafka before 2.6.1).
LOGIN = {
    "client": {
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "PLAIN",
        "sasl.username": "alice",
        "sasl.password": "alice-secret",
    },
    "rejected": {"sasl.password": "wrong"},
}
MUTUAL_TLS = {
    "client": {
        "security.protocol": "SSL",
        "ssl.ca.location": Store("ca.crt"),
        "ssl.certificate.location": Store("alice.crt"),
        "ssl.key.location": Store("alice.key"),
    },
    "rejected": {"ssl.certificate.location": None, "ssl.key.location": None},
}
SECRET_VARIABLES = _variables(
    SSL_KEYSTORE_FILENAME="kafka.keystore.jks",
    SSL_KEYSTORE_CREDENTIALS="store_creds",
    SSL_KEY_CREDENTIALS="key_creds",
    SSL_TRUSTSTORE_FILENAME="kafka.truststore.jks",
    SSL_TRUSTSTORE_CREDENTIALS="store_creds",
    SSL_ENDPOINT_IDENTIFICATION_ALGORITHM="",
)
SECRET_FILES = {
    f"{SECRETS}/kafka.keystore.jks": Store("node.jks"),
    f"{SECRETS}/kafka.truststore.jks": Store("trusted.jks"),
    f"{SECRETS}/store_creds": f"{pki.STORE_PASSWORD}\n",
    f"{SECRETS}/key_creds": f"{pki.KEY_PASSWORD}\n",
}
TWO_LISTENERS = {"PLAINTEXT": "PLAINTEXT", "PLAINTEXT_HOST": "PLAINTEXT"}
BITNAMI_SASL = {"INTERNAL": "SASL_PLAINTEXT", "CLIENT": "SASL_PLAINTEXT"}
BITNAMI_TLS = {"INTERNAL": "PLAINTEXT", "EXTERNAL": "SSL"}

CASES = {
    "apache-single-node": _case(_apache(_single())),
    "apache-two-listeners": _case(_apache(_single(TWO_LISTENERS))),
    "apache-separate-controllers": _separate(_apache, 3),
    "apache-sasl": _case(
        _apache(
            _single({"SASL_PLAINTEXT": "SASL_PLAINTEXT", "HOST": "SASL_PLAINTEXT"}),
            KAFKA_SASL_ENABLED_MECHANISMS="PLAIN",
            KAFKA_SASL_MECHANISM_INTER_BROKER_PROTOCOL="PLAIN",
            KAFKA_OPTS=f"-Xss1m -Djava.security.auth.login.config={SECRETS}/jaas.conf",
        ),
        {
            f"{SECRETS}/jaas.conf": f'KafkaServer {{ {PLAIN} username="node" password="s" user_node="s"; }};'
            f'host.KafkaServer {{ {PLAIN} user_alice="alice-secret"; }};'
        },
        **LOGIN,
    ),
    "apache-tls": _case(
        _apache(
            _single({"SSL-INTERNAL": "SSL", "SSL": "SSL"}),
            **SECRET_VARIABLES,
            KAFKA_SSL_CLIENT_AUTH="required",
        ),
        SECRET_FILES,
        **MUTUAL_TLS,
    ),
    "confluent-single-node": _case(_confluent(_single(), KAFKA_BROKER_ID="1")),
    "confluent-two-listeners": _case(_confluent(_single(TWO_LISTENERS))),
    "confluent-separate-controllers": _separate(_confluent, 1, is_dynamic=True, derives_listeners=True),
    "confluent-sasl": _case(
        _confluent(
            _single({"BROKER": "PLAINTEXT", "SASL_HOST": "SASL_PLAINTEXT"}),
            KAFKA_LISTENER_NAME_SASL__HOST_SASL_ENABLED_MECHANISMS="PLAIN,SCRAM-SHA-256",
            KAFKA_LISTENER_NAME_SASL__HOST_PLAIN_SASL_JAAS_CONFIG=(
                f'{PLAIN} \\\n  user_alice="alice-secret";\n'
            ),
            KAFKA_LISTENER_NAME_SASL__HOST_SCRAM___SHA___256_SASL_JAAS_CONFIG=(
                "org.apache.kafka.common.security.scram.ScramLoginModule required;"
            ),
        ),
        **LOGIN,
    ),
    "confluent-tls": _case(
        _confluent(
            _single({"BROKER": "PLAINTEXT", "SSL_HOST": "SSL"}),
            **SECRET_VARIABLES,
            KAFKA_LISTENER_NAME_SSL_HOST_SSL_CLIENT_AUTH="required",
        ),
        SECRET_FILES,
        **MUTUAL_TLS,
    ),
    "bitnami-single-node": _case(_bitnami(_single(), KAFKA_ENABLE_KRAFT="yes")),
    "bitnami-two-listeners": _case(_bitnami(_single({"PLAINTEXT": "PLAINTEXT", "EXTERNAL": "PLAINTEXT"}))),
    "bitnami-separate-controllers": _separate(_bitnami, 3, is_dynamic=True),
    "bitnami-sasl": _case(
        _bitnami(
            _single(BITNAMI_SASL),
            KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=",".join(
                f"{name}:SASL_PLAINTEXT" for name in ("CONTROLLER", *BITNAMI_SASL)
            ),
            KAFKA_CFG_SASL_MECHANISM_CONTROLLER_PROTOCOL="PLAIN",
            KAFKA_CONTROLLER_PASSWORD="controller-secret",
            KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL="PLAIN",
            KAFKA_INTER_BROKER_USER="broker",
            KAFKA_INTER_BROKER_PASSWORD="broker-secret",
            KAFKA_CLIENT_LISTENER_NAME="CLIENT",
            KAFKA_CLIENT_USERS="bob,alice",
            KAFKA_CLIENT_PASSWORDS_FILE=f"{BITNAMI_CONFIG}/passwords",
        ),
        {f"{BITNAMI_CONFIG}/passwords": "bob-secret,alice-secret\n"},
        **LOGIN,
    ),
    "bitnami-tls": _case(
        _bitnami(_single(BITNAMI_TLS), KAFKA_CERTIFICATE_PASSWORD=pki.STORE_PASSWORD),
        {
            f"{BITNAMI_CONFIG}/certs/kafka.keystore.jks": Store("node-keytool.p12"),
            f"{BITNAMI_CONFIG}/certs/kafka.truststore.jks": Store("trusted.jks"),
        },
        **MUTUAL_TLS,
    ),
    "bitnami-tls-pem": _case(
        _bitnami(_single(BITNAMI_TLS), KAFKA_TLS_TYPE="PEM"),
        {
            f"{BITNAMI_CONFIG}/certs/kafka.keystore.key": Store("node.key"),
            f"{BITNAMI_CONFIG}/certs/kafka.keystore.pem": Store("node.crt"),
            f"{BITNAMI_CONFIG}/certs/kafka.truststore.pem": Store("ca.crt"),
        },
        **MUTUAL_TLS,
    ),
}
