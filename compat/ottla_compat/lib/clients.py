"""Installation and command lines of the seven line clients.

All take the same arguments. Each line of the file is one record of partition 0.

  produce --broker B --topic T --file F --codec C [--acks A] [--idempotent]
  consume --broker B --topic T --count N --out F
"""

import hashlib
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterable
from typing import Any

from ottla_compat.lib import paths

SOURCES = os.path.join(paths.COMPAT, "clients")
CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
NAMES = ("java-console", "java", "kcat", "confluent-kafka", "kafka-python", "franz-go", "kafkajs")

StrPath = str | os.PathLike[str]


def once(name: str, sources: Iterable[StrPath], build: Callable[[str], object]) -> str:
    """Runs `build(directory)` unless the cache has its result for these sources. Returns the directory."""
    digest = hashlib.sha256()
    for source in sources:
        with open(source, "rb") as file:
            digest.update(file.read() + b"\0")
    directory = os.path.join(paths.CACHE, name)
    stamp = os.path.join(directory, "complete")
    with paths.cache_lock(name):
        if os.path.exists(stamp):
            with open(stamp) as file:
                if file.read() == digest.hexdigest():
                    return directory
        shutil.rmtree(directory, ignore_errors=True)
        os.makedirs(directory)
        build(directory)
        with open(stamp, "w") as file:
            file.write(digest.hexdigest())
    return directory


def run(*command: StrPath, **options: Any) -> None:
    subprocess.run(command, check=True, stdout=sys.stderr, **options)


def javac(class_path: str, directory: StrPath, *sources: StrPath) -> None:
    """Compiles `sources` into `directory`. The compiler ends before its own optimization would pay off."""
    jvm_options = ["-J-XX:TieredStopAtLevel=1", "-J-XX:+UseSerialGC"]
    run(paths.need("javac"), *jvm_options, "-proc:none", "-cp", class_path, "-d", directory, *sources)


def java_classes():
    """Compiles the shared Java programs. Returns the class directory."""
    sources = [
        os.path.join(SOURCES, "java", "LineClient.java"),
        os.path.join(SOURCES, "java", "TransactionClient.java"),
        os.path.join(SOURCES, "java", "DirectoryClient.java"),
        os.path.join(paths.LIB, "java", "ToolDriver.java"),
        os.path.join(paths.LIB, "java", "CleanerOracle.java"),
    ]
    libs = paths.kafka_libs()
    return once(
        "java-classes",
        sources,
        lambda directory: javac(f"{libs}/*", directory, *sources),
    )


def python():
    """Returns the interpreter of the virtual environment with confluent-kafka and kafka-python."""
    requirements = os.path.join(SOURCES, "python", "requirements.txt")

    def build(directory):
        run(sys.executable, "-m", "venv", directory)
        run(
            os.path.join(directory, "bin", "pip"),
            "install",
            "--quiet",
            "--no-compile",
            "--disable-pip-version-check",
            "-r",
            requirements,
        )

    return os.path.join(once("python", [requirements], build), "bin", "python")


def python_environment():
    """Returns the environment for a Python child process that imports this package."""
    return dict(os.environ, PYTHONPATH=paths.COMPAT)


def go_client():
    source = os.path.join(SOURCES, "go")
    files = [
        os.path.join(source, name)
        for name in ("main.go", "member.go", "transactions.go", "security.go", "go.mod", "go.sum")
    ]

    def build(directory):
        run(paths.need("go"), "build", "-o", os.path.join(directory, "client"), ".", cwd=source)

    return os.path.join(once("go", files, build), "client")


def node_modules():
    source = os.path.join(SOURCES, "kafkajs")
    files = [os.path.join(source, name) for name in ("package.json", "package-lock.json")]

    def build(directory):
        for file in files:
            shutil.copy(file, directory)
        run(paths.need("npm"), "ci", "--no-audit", "--no-fund", "--silent", cwd=directory)

    return os.path.join(once("kafkajs", files, build), "node_modules")


def kcat():
    return paths.need("kcat")


def install(name):
    {
        "java-console": java_classes,
        "java": java_classes,
        "kcat": kcat,
        "confluent-kafka": python,
        "kafka-python": python,
        "franz-go": go_client,
        "kafkajs": node_modules,
    }[name]()


def java_job(name, action, broker, topic, **options):
    """Returns the `javatools` job that runs one of the two Java clients."""
    if name == "java":
        arguments = [action, "--broker", broker, "--topic", topic]
        for key, value in options.items():
            if value is True:
                arguments.append(f"--{key}")
            elif value:
                arguments += [f"--{key}", str(value)]
        return {"main": "LineClient", "args": arguments}
    if action == "produce":
        arguments = [
            "--bootstrap-server",
            broker,
            "--topic",
            topic,
            "--compression-codec",
            options["codec"],
            "--request-required-acks",
            options.get("acks") or "all",
        ]
        if options.get("idempotent"):
            arguments += ["--command-property", "enable.idempotence=true"]
        return {
            "main": "org.apache.kafka.tools.ConsoleProducer",
            "args": arguments,
            "stdin_file": options["file"],
        }
    return {
        "main": "org.apache.kafka.tools.consumer.ConsoleConsumer",
        "args": [
            "--bootstrap-server",
            broker,
            "--topic",
            topic,
            "--partition",
            "0",
            "--offset",
            "earliest",
            "--max-messages",
            str(options["count"]),
            "--timeout-ms",
            "30000",
        ],
        "stdout_file": options["out"],
    }


def command(name, action, broker, topic, **options):
    """Returns the command line and environment of a client. `kcat` consumes to standard output."""
    environment = dict(os.environ)
    arguments = [action, "--broker", broker, "--topic", topic]
    for key, value in options.items():
        if value is True:
            arguments.append(f"--{key}")
        elif value:
            arguments += [f"--{key}", str(value)]
    if name in ("java", "java-console"):
        job = java_job(name, action, broker, topic, **options)
        classes = f"{java_classes()}:{paths.kafka_libs()}/*"
        return [
            paths.java(),
            "-Xmx512m",
            "-Dfile.encoding=UTF-8",
            f"-Dlog4j2.configurationFile={paths.COMPAT}/kafka/log4j2-tools.properties",
            "-cp",
            classes,
            job["main"],
            *job["args"],
        ], environment
    if name == "kcat":
        base = [kcat(), "-b", broker, "-t", topic, "-p", "0", "-q"]
        if action == "produce":
            return base + [
                "-P",
                "-z",
                options["codec"],
                "-X",
                f"acks={options.get('acks') or 'all'}",
                "-X",
                f"enable.idempotence={str(bool(options.get('idempotent'))).lower()}",
                "-l",
                options["file"],
            ], environment
        return base + ["-C", "-o", "beginning", "-c", str(options["count"]), "-f", "%s\n"], environment
    if name in ("confluent-kafka", "kafka-python"):
        program = {"confluent-kafka": "confluent_client.py", "kafka-python": "kafka_python_client.py"}[name]
        return [python(), os.path.join(SOURCES, "python", program), *arguments], environment
    if name == "franz-go":
        return [go_client(), *arguments], environment
    if name == "kafkajs":
        environment["NODE_PATH"] = node_modules()
        return [paths.need("node"), os.path.join(SOURCES, "kafkajs", "client.js"), *arguments], environment
    raise ValueError(f"unknown client {name!r}: one of {', '.join(NAMES)}")


def member(name, broker, group, protocol, *topics):
    """Returns the command line and environment of a group member. `protocol` is classic or consumer.

    The member prints its assignment as a JSON line whenever it changes. When its standard input is closed, it
    leaves the group and prints the number of records read.
    """
    environment = dict(os.environ)
    if name == "franz-go":
        line = [go_client(), "member"]
    elif name == "kafkajs":
        environment["NODE_PATH"] = node_modules()
        line = [paths.need("node"), os.path.join(SOURCES, "kafkajs", "member.js")]
    else:
        program = {"confluent-kafka": "member_confluent.py", "kafka-python": "member_kafka_python.py"}[name]
        line = [python(), os.path.join(SOURCES, "python", program)]
    return [*line, broker, group, protocol, *topics], environment


def execute(name, action, broker, topic, timeout=600, **options):
    """Runs a client in a child process. Returns `None` on success, and otherwise its error output."""
    line, environment = command(name, action, broker, topic, **options)
    # The console producer reads standard input; the console consumer and kcat write to standard output.
    source = options.get("file") if name == "java-console" and action == "produce" else os.devnull
    target = options.get("out") if name in ("java-console", "kcat") and action == "consume" else os.devnull
    with open(source, "rb") as stdin, open(target, "wb") as stdout, tempfile.TemporaryFile() as stderr:
        try:
            done = subprocess.run(
                line, stdin=stdin, stdout=stdout, stderr=stderr, env=environment, timeout=timeout
            )
        except subprocess.TimeoutExpired:
            return f"not done in {timeout} s"
        stderr.seek(0)
        output = stderr.read().decode(errors="replace").strip()
    return None if done.returncode == 0 else output or f"exit code {done.returncode}"
