"""The parsers that judge the registry's texts: Apache Avro, Square's Wire, protobuf-java and protoc."""

import base64
import json
import pathlib
import platform
import re
import subprocess
import zipfile

from ottla_compat.lib import clients, paths

HERE = pathlib.Path(__file__).parent
TIMEOUT_S = 60


class Refused(Exception):
    """An oracle does not accept a schema."""


class Java:
    """One JVM that runs `java/SchemaOracle.java`, which lists the operations."""

    def __enter__(self):
        directory = _install()
        options = ["-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
        command = [paths.java(), *options, "-cp", f"{directory}:{directory}/*", "SchemaOracle"]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.communicate()

    def call(self, operation, schema, **arguments):
        """Returns the result, with bytes in base64. Raises `Refused` if the library throws an exception."""
        request = {"operation": operation, "schema": schema, **arguments}
        self.process.stdin.write(json.dumps(request).encode() + b"\n")
        self.process.stdin.flush()

        response = json.loads(self.process.stdout.readline())
        if "error" in response:
            raise Refused(f"{operation}: {response['error']}\n{schema}")
        return response["result"]


class Protoc:
    """The Protobuf compiler. A file can import the well-known files, and those that were compiled before."""

    def __init__(self, java, directory):
        self.java = java
        self.directory = directory
        self.installation = _install()

    def compile(self, text, name="schema.proto"):
        """Returns the `FileDescriptorProto` of a text, in base64. Raises `Refused` for an invalid text."""
        # Confluent's Java client writes a map's entry out as a message with the option `map_entry`, which
        # protoc forbids in a text. Another option takes its place, and `protoc-output` changes that back.
        masked = re.sub(r"\bmap_entry\b", "no_standard_descriptor_accessor", text)

        source = self.directory / name
        source.parent.mkdir(parents=True, exist_ok=True)
        source.write_bytes(masked.encode())

        command = [self.installation / "protoc.exe", "-I.", f"-I{self.installation}", "-o/dev/stdout", name]
        done = subprocess.run(command, cwd=self.directory, capture_output=True, timeout=TIMEOUT_S)
        if done.returncode != 0:
            lines = done.stderr.decode(errors="replace").splitlines()
            errors = [line for line in lines if line.startswith(name) and "warning:" not in line]
            raise Refused("protoc: " + "\n".join([*(errors or lines), text]))

        return self.java.call("protoc-output", base64.b64encode(done.stdout).decode())


def _install():
    """Returns the directory with the jars, our classes, protoc and the well-known `.proto` files."""
    pom = HERE / "pom.xml"
    sources = sorted(HERE.glob("java/*.java"))

    def build(directory):
        system = "osx" if platform.system() == "Darwin" else "linux"
        machine = "aarch_64" if platform.machine() in ("aarch64", "arm64") else platform.machine()
        goal = ["dependency:copy-dependencies", f"-DoutputDirectory={directory}"]
        goal += [f"-Dprotoc.platform={system}-{machine}", "-Dmdep.stripVersion", "-Dmdep.stripClassifier"]
        clients.run(paths.need("mvn"), "--quiet", "--batch-mode", "--file", pom, *goal)
        clients.javac(f"{directory}/*", directory, *sources)

        pathlib.Path(directory, "protoc.exe").chmod(0o755)
        with zipfile.ZipFile(f"{directory}/protobuf-java.jar") as jar:
            jar.extractall(directory, [name for name in jar.namelist() if name.endswith(".proto")])

    return pathlib.Path(clients.once("schema-oracles", [pom, *sources], build))
