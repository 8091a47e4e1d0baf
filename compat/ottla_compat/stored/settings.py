"""The state in the metadata log: configs, feature levels, ACLs, users, tokens and quotas."""

from typing import Any

from ottla_compat.lib import messages
from ottla_compat.stored.kind import Kind, same
from ottla_compat.stored.node import knows

# The resource types of Kafka's protocol.
TOPIC, BROKER, CLIENT_METRICS, GROUP = 2, 4, 16, 32
# Resource type, name, key and value.
CONFIGS = [
    (TOPIC, "configured", "retention.ms", "123456789"),
    (BROKER, "", "message.max.bytes", "2000000"),
    (BROKER, "1", "log.cleaner.delete.retention.ms", "7200000"),
    (CLIENT_METRICS, "latencies", "interval.ms", "70000"),
    (GROUP, "configured", "consumer.session.timeout.ms", "50000"),
]


class FeatureLevels(Kind):
    """The levels of Kafka 4.4, which dead letters need. The first commit knows only those of 4.3."""

    def write(self) -> Any:
        if knows(self.node.commit, "26152741"):
            self.node.admin("cluster upgrade --release-version 4.4")
        return self.read()

    def check(self, facts: Any) -> None:
        same(self.read(), facts)

    def read(self) -> dict[str, int]:
        return {feature["name"]: feature["level"] for feature in self.node.json("cluster features")}


class Configs(Kind):
    """A config of each type of resource."""

    def write(self) -> None:
        self.node.admin("topic create configured --partitions 1")
        for kind, name, key, value in CONFIGS:
            resource = {
                "ResourceType": kind,
                "ResourceName": name,
                "Configs": [{"Name": key, "Value": value}],
            }
            response = self.node.request("IncrementalAlterConfigs", 1, Resources=[resource])
            same(response["Responses"][0]["ErrorCode"], 0)

    def check(self, facts: None) -> None:
        for kind, name, key, value in CONFIGS:
            resource = {"ResourceType": kind, "ResourceName": name, "ConfigurationKeys": [key]}
            (result,) = self.node.request("DescribeConfigs", 4, Resources=[resource])["Results"]
            same([(config["Name"], config["Value"]) for config in result["Configs"]], [(key, value)])


class UsersAndAcls(Kind):
    """A SCRAM user that may read the topics with a prefix, except one."""

    def write(self) -> str:
        for topic in ("shop.open", "shop.closed"):
            self.node.admin(f"topic create {topic} --partitions 1")
            self.node.admin(f"produce {topic}", [topic])
        self.node.admin("acl add alice --operation read --topic shop. --prefixed")
        self.node.admin("acl add alice --operation read --topic shop.closed --deny")
        return str(self.node.json("user create alice --generate-password")["password"])

    def check(self, facts: str) -> None:
        password = self.node.directory + "/password"
        with open(password, "w") as file:
            file.write(facts)

        for mechanism in ("SCRAM-SHA-256", "SCRAM-SHA-512"):
            login = f"-b {self.node.login_address} -X security.protocol=SASL_PLAINTEXT --sasl-user alice"
            login += f" --sasl-password-file {password} --sasl-mechanism {mechanism}"
            same(self.node.admin(f"consume shop.open {login}"), "shop.open\n")
            self.node.refuses(f"consume shop.closed {login}", "authoriz")


class Quotas(Kind):
    """A quota of a user, of the default client, and of an address."""

    def write(self) -> Any:
        self.node.admin("quota set --user alice --produce 10MiB --fetch 50MiB")
        self.node.admin("quota set --default-client --mutations 1000")
        self.node.admin("quota set --ip 192.0.2.7 --connections 20")
        same(len(self.read()), 4)
        return self.read()

    def check(self, facts: Any) -> None:
        same(self.read(), facts)

    def read(self) -> list[Any]:
        return sorted(
            [part["EntityType"], part["EntityName"] or "", value["Key"], value["Value"]]
            for entry in self.node.request("DescribeClientQuotas", 1)["Entries"]
            for part in entry["Entity"]
            for value in entry["Values"]
        )


class DelegationTokens(Kind):
    """A token with a renewer."""

    since = "26152741"

    def write(self) -> Any:
        renewers = [{"PrincipalType": "User", "PrincipalName": "alice"}]
        same(self.request("CreateDelegationToken", Renewers=renewers, MaxLifetimeMs=-1)["ErrorCode"], 0)
        return self.read()

    def check(self, facts: Any) -> None:
        same(self.read(), facts)

    def read(self) -> Any:
        (token,) = self.request("DescribeDelegationToken", Owners=None)["Tokens"]
        return token | {"Hmac": token["Hmac"].hex()}

    def request(self, api: str, **fields: Any) -> Any:
        with messages.Connection(self.node.login_address) as connection:
            connection.request("SaslHandshake", 1, Mechanism="PLAIN")
            same(connection.request("SaslAuthenticate", 1, AuthBytes=b"\0owner\0secret")["ErrorCode"], 0)
            return connection.request(api, 2, **fields)
