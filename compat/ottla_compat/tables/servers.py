"""The servers around a table: SeaweedFS as an S3 store, and Apache Iceberg's REST catalog.

Each starts in the background. Its `wait` returns when it serves requests.
"""

import contextlib
import http.client
import os
import pathlib
import subprocess

from ottla_compat.lib import broker, clients, cluster, conda, paths
from ottla_compat.tables import HERE

BUCKET = "lake"
REGION = "us-east-1"
ACCESS_KEY_ID = "ottla-test"
SECRET_ACCESS_KEY = "secret-of-the-test"
AWS_VARIABLES = {
    "AWS_ACCESS_KEY_ID": ACCESS_KEY_ID,
    "AWS_SECRET_ACCESS_KEY": SECRET_ACCESS_KEY,
    "AWS_REGION": REGION,
    "AWS_EC2_METADATA_DISABLED": "true",
}
START_TIMEOUT_S = 120


class _Server:
    def __init__(self, command, directory):
        self._log = pathlib.Path(directory, "log")
        with open(self._log, "wb") as log:
            self._process = subprocess.Popen(
                command,
                cwd=directory,
                env=os.environ | AWS_VARIABLES,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    def wait(self):
        def is_ready():
            assert self._process.poll() is None, self._log.read_text()
            return self._is_ready()

        assert cluster.wait(is_ready, START_TIMEOUT_S) is not None, self._log.read_text()
        return self

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._process.kill()
        self._process.wait()


class SeaweedFs(_Server):
    """An S3 server at `url`, with the bucket `BUCKET`."""

    def __init__(self, directory):
        self._ports = {service: broker.free_port() for service in ("s3", "filer", "master", "volume")}
        self.url = f"http://127.0.0.1:{self._ports['s3']}"

        command = [os.path.join(conda.install("seaweedfs=4.18"), "weed"), "server", "-dir=.", "-ip=127.0.0.1"]
        command += ["-s3", "-s3.port.iceberg=0", "-filer.localSocket=filer.sock", "-s3.localSocket=s3.sock"]
        # Volumes grow on demand. By default, their number depends on the free space.
        command += ["-volume.max=1000", "-master.volumeSizeLimitMB=1024", "-volume.minFreeSpace=0"]
        for service, port in self._ports.items():
            command += [f"-{service}.port={port}", f"-{service}.port.grpc={port + 1}"]
        super().__init__(command, directory)

    def _is_ready(self):
        _status(self._ports["s3"], "GET", "/")
        if _status(self._ports["filer"], "POST", f"/buckets/{BUCKET}/") not in (201, 409):
            return False
        return _status(self._ports["master"], "GET", f"/dir/assign?collection={BUCKET}") == 200

    def __exit__(self, *_):
        super().__exit__()

        # No option moves these sockets.
        for service, port in self._ports.items():
            pathlib.Path(f"/tmp/seaweedfs-{service}-grpc-{port + 1}.sock").unlink(missing_ok=True)


class RestCatalog(_Server):
    """The catalog of `java/Catalog.java` at `url`. Its tables may be in directories, or at `s3_url`."""

    def __init__(self, directory, s3_url):
        self._port = broker.free_port()
        self.url = f"http://127.0.0.1:{self._port}"

        jars = install_catalog()
        command = [paths.java(), "-Xmx512m", *broker.KAFKA_JVM, "-cp", f"{jars}:{jars}/*", "Catalog"]
        super().__init__([*command, str(self._port), directory, s3_url], directory)

    def _is_ready(self):
        return _status(self._port, "GET", "/v1/config") == 200


def install_catalog():
    """Returns the directory with the catalog's jars and classes."""
    return install_jars("table-catalog", HERE / "catalog-pom.xml", HERE / "java/Catalog.java")


def install_jars(name, pom, *sources):
    """Returns the cache's directory `name`, with the jars that `pom` names and the classes of `sources`."""

    def build(directory):
        goal = ["dependency:copy-dependencies", f"-DoutputDirectory={directory}"]
        clients.run(paths.need("mvn"), "--quiet", "--batch-mode", "--file", pom, *goal)
        if sources:
            clients.javac(f"{directory}/*", directory, *sources)

    return clients.once(name, [pom, *sources], build)


def _status(port, method, path):
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=30)) as connection:
        connection.request(method, path)
        return connection.getresponse().status
