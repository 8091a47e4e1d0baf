"""Downloads Kafka's tests, compiles the adapter, and lists the tests. The cache keeps the results."""

import dataclasses
import fnmatch
import functools
import json
import pathlib

from ottla_compat.lib import clients, paths

HERE = pathlib.Path(__file__).parent

# The artifacts whose tests are run, by the module of Kafka's source that they are built from.
MODULES = {
    "core": "kafka_2.13",
    "server": "kafka-server",
    "storage": "kafka-storage",
    "tools": "kafka-tools",
    "connect": "connect-runtime",
}


@dataclasses.dataclass(frozen=True)
class KafkaTest:
    """One invocation of a test method. `id` is JUnit's unique id, and `module` a key of `MODULES`."""

    name: str
    id: str
    module: str

    @property
    def class_name(self) -> str:
        return self.name.partition(".")[0]

    def matches(self, pattern: str) -> bool:
        """Returns `True` if `pattern`, in which `*` is any text, names this test or its method."""
        method = self.name.partition("#")[0]
        return fnmatch.fnmatchcase(self.name, pattern) or fnmatch.fnmatchcase(method, pattern)


def select(patterns: list[str]) -> list[KafkaTest]:
    """Returns the tests that match one of `patterns`."""
    return [test for test in catalog() if any(test.matches(pattern) for pattern in patterns)]


@functools.cache
def catalog() -> list[KafkaTest]:
    """Returns every test that uses a cluster, by class, and within one in the order of Kafka's build."""
    jars = {_test_jar(module): module for module in MODULES}

    def build(directory: str) -> None:
        clients.run(*java_command(), "adapter.Catalog", f"{directory}/tests.json", *jars, cwd=directory)

    sources = [HERE / "pom.xml", HERE / "java/Catalog.java"]
    directory = pathlib.Path(clients.once("kafka-tests-catalog", sources, build))
    rows = json.loads((directory / "tests.json").read_text())

    modules = {jar.name: module for jar, module in jars.items()}
    tests = [KafkaTest(row["name"], row["id"], modules[row["jar"]]) for row in rows]
    return sorted(tests, key=lambda test: test.class_name)


def java_command() -> list[str]:
    """Returns the command line of a JVM with the adapter and Kafka's tests, without the main class."""
    return _java_command(_adapter())


def _java_command(adapter: pathlib.Path) -> list[str]:
    # Mockito cannot attach itself to a JVM that is the first process of its namespace.
    (mockito,) = _jars().glob("mockito-core-*.jar")
    return [
        paths.java(),
        f"-javaagent:{mockito}",
        "-Xmx1g",
        "-XX:TieredStopAtLevel=1",
        "-XX:+UseSerialGC",
        # Loading Kafka's classes is a large part of a short run.
        "-XX:+UnlockDiagnosticVMOptions",
        "-XX:-BytecodeVerificationRemote",
        "-XX:-PrintWarnings",
        "-Duser.language=en",
        # The standard output carries the results. The file of the JVM's statistics is named after the process
        # id, which all workers share.
        "-Xlog:disable",
        "-XX:-UsePerfData",
        f"-Dlog4j2.configurationFile={HERE}/log4j2.properties",
        # Some tests ask for keys in their constructor, which runs even when the tests are only listed.
        f"-Dottla.keys={paths.CACHE}/kafka-tests-keys",
        "-cp",
        f"{adapter}/patched:{adapter}/classes:{_jars()}/*",
    ]


def _test_jar(module: str) -> pathlib.Path:
    (jar,) = _jars().glob(f"{MODULES[module]}-[0-9]*-test.jar")
    return jar


@functools.cache
def _jars() -> pathlib.Path:
    pom = HERE / "pom.xml"

    def download(directory: str) -> None:
        goal = ["dependency:copy-dependencies", f"-DoutputDirectory={directory}"]
        clients.run(paths.need("mvn"), "--quiet", "--batch-mode", "--file", pom, *goal)

    return pathlib.Path(clients.once("kafka-tests-jars", [pom], download))


@functools.cache
def _adapter() -> pathlib.Path:
    sources = sorted(HERE.glob("java/*.java"))

    def build(name: str) -> None:
        directory = pathlib.Path(name)
        clients.javac(f"{_jars()}/*", directory / "classes", *sources)
        clients.run(*_java_command(directory), "adapter.Patches", directory / "patched")

        # JUnit finds the extension that skips the tests as a service.
        services = directory / "classes/META-INF/services"
        services.mkdir(parents=True)
        (services / "org.junit.jupiter.api.extension.Extension").write_text("adapter.Catalog$DryRun\n")

    return pathlib.Path(clients.once("kafka-tests-adapter", [HERE / "pom.xml", *sources], build))
