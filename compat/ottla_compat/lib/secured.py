"""A cluster with TLS on every listener, and an authorizer that denies by default.

Clients authenticate with certificates. The clients under test are `CN=alice`, which has only the ACLs that
`start` creates. Connections of `wire` are the super user `CN=admin`.
"""

import os

from ottla_compat.lib import acls, broker, cluster, messages, pki, wire

MUTUAL_TLS, SASL = "mutual-tls", "sasl"
NODE_PASSWORD = "node-secret-1618"
MODULES = "org.apache.kafka.common.security"
CLIENT_ACLS = [
    *(acls.Acl("CN=alice", acls.ALL, kind, "*") for kind in (acls.TOPIC, acls.GROUP, acls.TRANSACTIONAL_ID)),
    acls.Acl("CN=alice", acls.ALTER, acls.CLUSTER, acls.CLUSTER_NAME),
    acls.Acl("CN=alice", acls.DESCRIBE_CONFIGS, acls.CLUSTER, acls.CLUSTER_NAME),
]


class Cluster(cluster.Cluster):
    """`between_nodes` is `MUTUAL_TLS`, or `SASL`: SCRAM between brokers, and PLAIN to controllers."""

    def __init__(self, between_nodes, *arguments):
        super().__init__(*arguments)
        self.client_configs = pki.java_properties("alice")
        for node in self.nodes.values():
            node.client_listener = "CLIENT"
            node.configs.update(_common_configs())
            if node.is_broker:
                node.more_listeners = [f"INTERNAL://{node.host}:{broker.free_port()}"]
                node.configs["inter.broker.listener.name"] = "INTERNAL"
            if between_nodes == SASL:
                node.configs.update(_sasl_configs())
                user = f"SCRAM-SHA-512=[name=node,password={NODE_PASSWORD}]"
                node.format_options = ["--add-scram", user] if node.is_controller else []
            for address in (node.address, node.controller_address):
                wire.TLS_CONTEXTS[address] = pki.client_context("admin")

    def start(self, timeout=120.0):
        seconds = super().start(timeout)
        for node in self.brokers:
            with messages.Connection(node.address, timeout=60) as connection:
                acls.create(connection, *CLIENT_ACLS)
        return seconds

    def close(self):
        super().close()
        for node in self.nodes.values():
            for address in (node.address, node.controller_address):
                wire.TLS_CONTEXTS.pop(address, None)

    def check_denials(self, checks, topic):
        """Checks that no broker serves a client without ACLs, or forwards with its own principal instead."""
        for node in self.brokers:
            with wire.Connection(node.address, timeout=60, tls=pki.client_context("mallory")) as connection:
                errors = [
                    wire.create_topic(connection, "denied")[0],
                    wire.produce(connection, topic, 0, wire.batch([b"denied"]))[0],
                    wire.fetch(connection, topic, 0, 0)[0],
                ]
            checks.expect(
                f"{node.kind} {node.node_id} denies a client without ACLs", errors == [29] * 3, errors
            )

    def tool_options(self):
        path = os.path.join(self.directory, "client.properties")
        with open(path, "w") as file:
            file.writelines(f"{name}={value}\n" for name, value in self.client_configs.items())
        return ["--command-config", path]


def cluster_with(security, *arguments):
    """Returns a cluster with `MUTUAL_TLS` or `SASL` between its nodes, or a plaintext cluster for `None`."""
    return Cluster(security, *arguments) if security else cluster.Cluster(*arguments)


def _common_configs():
    return {
        "listener.security.protocol.map": "CLIENT:SSL,INTERNAL:SSL,CONTROLLER:SSL",
        "ssl.keystore.type": "PKCS12",
        "ssl.keystore.location": pki.path("node.p12"),
        "ssl.keystore.password": pki.STORE_PASSWORD,
        "ssl.truststore.location": pki.path("trusted.jks"),
        "ssl.truststore.password": pki.STORE_PASSWORD,
        "ssl.client.auth": "required",
        "authorizer.class.name": acls.STANDARD_AUTHORIZER,
        "super.users": "User:CN=admin;User:CN=node",
    }


def _sasl_configs():
    login = f'required username="node" password="{NODE_PASSWORD}"'
    return {
        "listener.security.protocol.map": "CLIENT:SSL,INTERNAL:SASL_SSL,CONTROLLER:SASL_SSL",
        "super.users": "User:CN=admin;User:node",
        "sasl.enabled.mechanisms": "SCRAM-SHA-512",
        "sasl.mechanism.inter.broker.protocol": "SCRAM-SHA-512",
        "sasl.mechanism.controller.protocol": "PLAIN",
        "listener.name.internal.scram-sha-512.sasl.jaas.config": f"{MODULES}.scram.ScramLoginModule {login};",
        "listener.name.controller.sasl.enabled.mechanisms": "PLAIN",
        "listener.name.controller.plain.sasl.jaas.config": (
            f'{MODULES}.plain.PlainLoginModule {login} user_node="{NODE_PASSWORD}";'
        ),
    }
