"""Users, ACLs, delegation tokens, quotas and broker configs that a scenario writes, and their expected state.

Users log in at the listener `SECURE`. Its key store is a per-broker config with a password, which ZooKeeper
holds encrypted: the certificate that a broker presents proves that it has the password.
"""

import base64
import contextlib
import hashlib
import hmac
import os
import ssl

from ottla_compat.lib import acls, messages, pki, zookeeper_cluster
from ottla_compat.security import sasl
from ottla_compat.zookeeper import topics
from ottla_compat.zookeeper.client import error_codes

BROKER_RESOURCE = 4
ROLLBACK_MARKER = "ottla.zookeeper.rollback.enable"
TOPIC_AUTHORIZATION_FAILED = 29
MECHANISM_IDS = {sasl.SCRAM_256: 1, sasl.SCRAM_512: 2}
# ZooKeeper has these names percent-encoded.
ODD_USER, ODD_CLIENT = "ann smith/ops*@example.com", "app:1%"
BROKER_USER, BROKER_PASSWORD = "broker", "broker-secret"
KEY_STORE = {
    "listener.name.secure.ssl.keystore.type": "JKS",
    "listener.name.secure.ssl.keystore.location": "node.jks",
    "listener.name.secure.ssl.keystore.password": pki.STORE_PASSWORD,
    "listener.name.secure.ssl.key.password": pki.KEY_PASSWORD,
}


def broker_configs(version, has_secure_replication):
    """Returns the security configs of `server.properties`."""
    login = f'required username="{BROKER_USER}" password="{BROKER_PASSWORD}";'
    return {
        "listeners": "PLAINTEXT://127.0.0.1:{port},SECURE://127.0.0.1:{second_port}",
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SECURE:SASL_SSL",
        "inter.broker.listener.name": "SECURE" if has_secure_replication else "PLAINTEXT",
        "sasl.enabled.mechanisms": ",".join(MECHANISM_IDS),
        "sasl.mechanism.inter.broker.protocol": sasl.SCRAM_256,
        **{
            f"listener.name.secure.{mechanism.lower()}.sasl.jaas.config": (
                f"org.apache.kafka.common.security.scram.ScramLoginModule {login}"
            )
            for mechanism in MECHANISM_IDS
        },
        "ssl.keystore.type": "PKCS12",
        "ssl.keystore.location": pki.path("node-renewed.p12"),
        "ssl.keystore.password": pki.STORE_PASSWORD,
        "ssl.truststore.location": pki.path("trusted.jks"),
        "ssl.truststore.password": pki.STORE_PASSWORD,
        "connection.failed.authentication.delay.ms": 0,
        "authorizer.class.name": zookeeper_cluster.ACL_AUTHORIZER,
        "super.users": f"User:ANONYMOUS;User:{BROKER_USER}",
        "password.encoder.secret": "encoder-secret",
        f"delegation.token.{'master' if version < '3' else 'secret'}.key": "token-secret",
    }


def write_user_znode(chroot, user, password):
    """Creates a SCRAM-SHA-256 user before the brokers start, as `kafka-configs.sh --zookeeper` does."""
    salt = os.urandom(16)
    salted = sasl.salted_password(sasl.SCRAM_256, password, salt, 4096)
    stored_key = hashlib.sha256(hmac.digest(salted, b"Client Key", "sha256")).digest()
    parts = {
        "salt": salt,
        "stored_key": stored_key,
        "server_key": hmac.digest(salted, b"Server Key", "sha256"),
    }
    text = ",".join(f"{name}={base64.b64encode(value).decode()}" for name, value in parts.items())
    chroot.write(
        f"/config/users/{user}", {"version": 1, "config": {sasl.SCRAM_256: f"{text},iterations=4096"}}
    )


class Access:
    def __init__(self, chroot):
        # Whether each `(mechanism, user, password)` can log in.
        self.logins = {}
        for user, password in ((BROKER_USER, BROKER_PASSWORD), ("alice", "a"), ("mallory", "m")):
            write_user_znode(chroot, user, password)
            self.logins[sasl.SCRAM_256, user, password] = True
        self.acls, self.quotas, self.tokens, self.expired_tokens = set(), {}, [], []
        self.default_configs, self.node_configs = {}, {}

    def write(self, client, number):
        """Writes round `number`, counted from 0."""
        self._change_acls(client, number)
        self._change_tokens(client, number)
        self._change_broker_configs(client, number)
        # Kafka 2.4 has no API for quotas and users.
        if client.supports("AlterClientQuotas"):
            self._change_users(client, number)
            self._change_quotas(client, number)

    def _change_acls(self, client, number):
        def temporary(number):
            return acls.Acl("alice", acls.READ, acls.TOPIC, f"secret-{number}")

        added = {
            temporary(number),
            acls.Acl(ODD_USER, acls.WRITE, acls.TRANSACTIONAL_ID, f"tx {number}", acls.PREFIXED),
            acls.Acl("*", acls.DESCRIBE, acls.GROUP, "billing", host=f"10.0.0.{number + 1}"),
        }
        if number == 0:
            added |= {
                acls.Acl("alice", acls.READ, acls.TOPIC, topics.EVENTS[:2], acls.PREFIXED),
                acls.Acl("alice", acls.DESCRIBE_CONFIGS, acls.CLUSTER, acls.CLUSTER_NAME),
                acls.Acl("mallory", acls.ALL, acls.TOPIC, "*"),
                acls.Acl("mallory", acls.READ, acls.TOPIC, topics.EVENTS, permission=acls.DENY),
            }
        else:
            client.call(client.any_node, "DeleteAcls", Filters=[temporary(number - 1).filter()])
            self.acls.remove(temporary(number - 1))
        client.call(client.any_node, "CreateAcls", Creations=[acl.creation() for acl in added])
        self.acls |= added

    def _change_tokens(self, client, number):
        with _login(client.cluster.running[0], sasl.SCRAM_256, "alice", "a") as connection:
            renewers = [{"PrincipalType": "User", "PrincipalName": ODD_USER}]
            token = connection.request("CreateDelegationToken", 1, Renewers=renewers, MaxLifetimeMs=-1)
            assert not token["ErrorCode"], token
            self.tokens.append(token)
            # The first token stays, and each later one lasts for one round.
            if number >= 2:
                self.expired_tokens.append(self.tokens.pop(1))
                hmac_of_token = self.expired_tokens[-1]["Hmac"]
                response = connection.request(
                    "ExpireDelegationToken", 1, Hmac=hmac_of_token, ExpiryTimePeriodMs=-1
                )
                assert not response["ErrorCode"], response

    def _change_broker_configs(self, client, number):
        self.default_configs |= {"log.retention.ms": str(10**10 + number)}
        topics.alter_configs(client, client.any_node(), BROKER_RESOURCE, "", self.default_configs)
        key_store = {key: pki.path(value) if "location" in key else value for key, value in KEY_STORE.items()}
        for position, node in enumerate(client.cluster.running):
            # In each round, another node returns to the key store of its file.
            changes = dict.fromkeys(key_store) if position == number % 3 else dict(key_store)
            changes["log.cleaner.io.max.bytes.per.second"] = f"{100_000 * (number + 1) + node.node_id}.0"
            topics.alter_configs(client, node.node_id, BROKER_RESOURCE, str(node.node_id), changes)
            self.node_configs[node.node_id] = {key: value for key, value in changes.items() if value}

    def _change_users(self, client, number):
        # One user gets a new password, one is added, and the one of an earlier round is deleted.
        for login in [login for login, is_valid in self.logins.items() if is_valid]:
            mechanism, user, _ = login
            if user.startswith("user-"):
                deletion = {"Name": user, "Mechanism": MECHANISM_IDS[mechanism]}
                client.to_controller("AlterUserScramCredentials", Deletions=[deletion])
            self.logins[login] = mechanism == sasl.SCRAM_256 and not user.startswith("user-")
        for mechanism, user in ((sasl.SCRAM_512, ODD_USER), (sasl.SCRAM_256, f"user-{number}")):
            password, salt = f"password-{number}", os.urandom(16)
            upsertion = {
                "Name": user,
                "Mechanism": MECHANISM_IDS[mechanism],
                "Iterations": 4100,
                "Salt": salt,
            }
            upsertion["SaltedPassword"] = sasl.salted_password(mechanism, password, salt, 4100)
            client.to_controller("AlterUserScramCredentials", Upsertions=[upsertion])
            self.logins[mechanism, user, password] = True

    def _change_quotas(self, client, number):
        rate = 1e8 + number
        quotas = {
            (("user", ODD_USER),): {"producer_byte_rate": rate},
            (("client-id", None), ("user", "alice")): {"request_percentage": 900.5 + number},
            (("client-id", ODD_CLIENT), ("user", None)): {"consumer_byte_rate": rate},
            (("client-id", f"client-{number}"),): {"producer_byte_rate": rate, "consumer_byte_rate": rate},
            (("ip", "10.0.0.1"),): {"connection_creation_rate": 100.0 + number},
            (("user", None),): {"producer_byte_rate": rate},
        }
        for entity, values in (self.quotas | quotas).items():
            entry = {
                "Entity": [{"EntityType": kind, "EntityName": name} for kind, name in entity],
                "Ops": [
                    {"Key": key, "Value": it, "Remove": entity not in quotas} for key, it in values.items()
                ],
            }
            client.call(client.any_node, "AlterClientQuotas", Entries=[entry])
        self.quotas = quotas

    def problem_with_logins(self, client):
        for node in client.cluster.running:
            for login, is_valid in self.logins.items():
                with _login(node, *login) as connection:
                    if bool(connection) != is_valid:
                        return f"node {node.node_id} {'rejects' if is_valid else 'accepts'} {login}"

    def problem_with_tokens(self, client):
        fields = ("TokenId", "Hmac", "PrincipalName")
        expected = {
            (*map(it.get, fields), it["ExpiryTimestampMs"], it["MaxTimestampMs"], ODD_USER)
            for it in self.tokens
        }
        for node in client.cluster.running:
            with _login(node, sasl.SCRAM_256, "alice", "a") as connection:
                described = connection.request("DescribeDelegationToken", 1, Owners=None)["Tokens"]
            found = {
                (*map(it.get, fields), it["ExpiryTimestamp"], it["MaxTimestamp"], renewer["PrincipalName"])
                for it in described
                for renewer in it["Renewers"]
            }
            if found != expected:
                return f"node {node.node_id} has {found}, not {expected}"
            for token in self.tokens + self.expired_tokens:
                secret = base64.b64encode(token["Hmac"]).decode()
                with _login(node, sasl.SCRAM_512, token["TokenId"], secret, ",tokenauth=true") as connection:
                    if bool(connection and _may_read(connection, topics.EVENTS)) != (token in self.tokens):
                        return f"wrong result of a login with {token['TokenId']} on node {node.node_id}"

    def problem_with_acls(self, client):
        anything = {"ResourceTypeFilter": 1, "PatternTypeFilter": 1, "Operation": 1, "PermissionType": 1}
        anything |= dict.fromkeys(("ResourceNameFilter", "PrincipalFilter", "HostFilter"))
        for node in client.cluster.running:
            found = sorted(
                acls.Acl(
                    it["Principal"].removeprefix("User:"),
                    it["Operation"],
                    *map(resource.get, ("ResourceType", "ResourceName", "PatternType")),
                    *map(it.get, ("PermissionType", "Host")),
                )
                for resource in client.send(node.node_id, "DescribeAcls", **anything)["Resources"]
                for it in resource["Acls"]
            )
            if found != sorted(self.acls):
                return f"node {node.node_id} has {found}, not {sorted(self.acls)}"
            for user, allowed in (("alice", topics.EVENTS), ("mallory", topics.LEDGER)):
                with _login(node, sasl.SCRAM_256, user, user[0]) as connection:
                    readable = [it for it in (topics.EVENTS, topics.LEDGER) if _may_read(connection, it)]
                if readable != [allowed]:
                    return f"{user} can read {readable} on node {node.node_id}"

    def problem_with_quotas(self, client):
        for node in client.cluster.running if client.supports("AlterClientQuotas") else ():
            found = {}
            for components in ([], [{"EntityType": "ip", "MatchType": 2, "Match": None}]):
                for entry in client.send(node.node_id, "DescribeClientQuotas", Components=components)[
                    "Entries"
                ]:
                    entity = tuple(sorted((it["EntityType"], it["EntityName"]) for it in entry["Entity"]))
                    found[entity] = {it["Key"]: it["Value"] for it in entry["Values"]}
            if found != self.quotas:
                return f"node {node.node_id} has {found}, not {self.quotas}"

    def problem_with_broker_configs(self, client):
        for node in client.cluster.running:
            own = self.node_configs[node.node_id]
            for name, configs in (("", self.default_configs), (str(node.node_id), own)):
                found = topics.dynamic_configs(client, node.node_id, BROKER_RESOURCE, name)
                # Kafka also lists a listener's config without its prefix, and hides more than passwords.
                found = {key: value for key, value in found.items() if "ssl." not in key}
                if node.kind == "ottla":
                    found.pop(ROLLBACK_MARKER, None)
                if found != {key: value for key, value in configs.items() if key not in KEY_STORE}:
                    return f"node {node.node_id} has {found} for {name!r}, not {configs}"
            identity = "node" if own.keys() >= KEY_STORE.keys() else "node-renewed"
            with _connect(node) as connection:
                if connection.socket.getpeercert(True) != ssl.PEM_cert_to_DER_cert(
                    pki.read(f"{identity}.crt")
                ):
                    return f"node {node.node_id} does not present the certificate {identity}"


def _connect(node):
    return messages.Connection(f"127.0.0.1:{node.port + 1}", timeout=60, tls=pki.client_context())


@contextlib.contextmanager
def _login(node, mechanism, user, password, extensions=""):
    """Yields a connection of the user, or `None` if the broker rejects the login."""
    with _connect(node) as connection:
        assert sasl.handshake(connection, mechanism) == 0
        scram = sasl.Scram(mechanism, user, password, extensions=extensions)
        response = connection.request("SaslAuthenticate", 1, AuthBytes=scram.first())
        if not response["ErrorCode"]:
            response = connection.request("SaslAuthenticate", 1, AuthBytes=scram.final(response["AuthBytes"]))
        yield None if response["ErrorCode"] else connection


def _may_read(connection, topic):
    wanted = [{"Topic": topic, "Partitions": [{"Partition": 0, "PartitionMaxBytes": 1}]}]
    return TOPIC_AUTHORIZATION_FAILED not in error_codes(connection.request("Fetch", 11, Topics=wanted))
