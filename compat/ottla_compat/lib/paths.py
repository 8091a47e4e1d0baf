"""Paths of the checkout, the cache and external programs."""

import contextlib
import fcntl
import os
import shutil
import subprocess
import sys
from collections.abc import Callable

LIB = os.path.dirname(os.path.abspath(__file__))
COMPAT = os.path.dirname(os.path.dirname(LIB))
ROOT = os.path.dirname(COMPAT)
CACHE = os.path.abspath(os.environ.get("OTTLA_CACHE") or os.path.join(COMPAT, ".cache"))
TARGET = os.environ.get("CARGO_TARGET_DIR") or os.path.join(ROOT, "target")

HINTS = {
    "java": "a Java runtime, 17 or newer (Debian: apt-get install openjdk-17-jdk-headless)",
    "javac": "a Java compiler, 17 or newer (Debian: apt-get install openjdk-17-jdk-headless)",
    "mvn": "Apache Maven, which downloads Apache Kafka (Debian: apt-get install maven)",
    "go": "the Go toolchain, 1.24 or newer (https://go.dev/dl/)",
    "node": "Node.js, 18 or newer (Debian: apt-get install nodejs npm)",
    "npm": "npm (Debian: apt-get install npm)",
    "kcat": "kcat (Debian: apt-get install kcat)",
    "keytool": "a Java runtime, 17 or newer (Debian: apt-get install openjdk-17-jdk-headless)",
    "openssl": "OpenSSL 3 (Debian: apt-get install openssl)",
    "prometheus": "Prometheus (Debian: apt-get install prometheus)",
    "promtool": "Prometheus (Debian: apt-get install prometheus)",
    "chromium": "the Chromium browser (Debian: apt-get install chromium)",
    "ip": "iproute2 (Debian: apt-get install iproute2)",
    "pg_createcluster": "PostgreSQL (Debian: apt-get install postgresql)",
    "strace": "strace (Debian: apt-get install strace)",
    "sudo": "sudo (Debian: apt-get install sudo)",
    "systemctl": "systemd (Debian: apt-get install systemd)",
    "systemd-analyze": "systemd (Debian: apt-get install systemd)",
    "zsh": "zsh (Debian: apt-get install zsh)",
    "fish": "fish (Debian: apt-get install fish)",
    "man": "man (Debian: apt-get install man-db)",
    "readelf": "GNU binutils (Debian: apt-get install binutils)",
    "buildah": "buildah (Debian: apt-get install buildah)",
    "debootstrap": "debootstrap (Debian: apt-get install debootstrap)",
    "cargo": "the Rust toolchain (https://rustup.rs)",
    "micromamba": "micromamba, which installs programs from conda-forge (https://mamba.readthedocs.io)",
}


class MissingDependency(Exception):
    """An external dependency is missing. The message explains how to install it."""


@contextlib.contextmanager
def cache_lock(name):
    """Holds a file lock, so that concurrent test runs download or build `name` only once."""
    os.makedirs(CACHE, exist_ok=True)
    with open(os.path.join(CACHE, f"{name}.lock"), "a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def need(tool: str) -> str:
    """Returns the path of a program. Raises `MissingDependency` if it is not installed."""
    path = shutil.which(tool)
    if path is None:
        raise MissingDependency(f"{tool} is missing: {HINTS.get(tool, 'please install it')}")
    return path


def java() -> str:
    home = os.environ.get("JAVA_HOME")
    return os.path.join(home, "bin", "java") if home else need("java")


def kafka_libs(version=None):
    """Returns the directory of Apache Kafka's jars (by default 4.3.1), and downloads them if necessary."""
    need("java")
    environment = dict(os.environ, KAFKA_VERSION=version or "")
    with cache_lock("kafka-libs"):
        subprocess.run(
            [os.path.join(COMPAT, "kafka", "install")], check=True, stdout=sys.stderr, env=environment
        )
    if version:
        return os.path.join(CACHE, f"kafka-{version}", "libs")
    home = os.environ.get("OTTLA_KAFKA_HOME") or os.path.join(CACHE, "kafka")
    return os.path.join(home, "libs")


def ottla_binary() -> str:
    """Returns the binary under test: `$OTTLA_BIN`, or the release build of this checkout."""
    path = os.environ.get("OTTLA_BIN") or os.path.join(TARGET, "release", "ottla")
    if not os.access(path, os.X_OK):
        raise MissingDependency(f"no program at {path}: run `cargo build --release`, or set OTTLA_BIN")
    return path


def rust_example(name):
    """Builds an example program of one of the crates, and returns its path."""
    # With the whole workspace selected, the dependencies are those that `cargo xtask test` has compiled.
    subprocess.run(
        [need("cargo"), "build", "--quiet", "--workspace", "--example", name], check=True, cwd=ROOT
    )
    return os.path.join(TARGET, "debug", "examples", name)


def main(function: Callable[[], int | None]) -> None:
    """Runs a program's main function. Reports a missing dependency in one line, with exit code 2."""
    try:
        sys.exit(function())
    except MissingDependency as missing:
        print(missing, file=sys.stderr)
        sys.exit(2)
    except KeyboardInterrupt:
        sys.exit(130)
