"""Topics as Iceberg tables, judged by pyiceberg, Iceberg's REST catalog, Spark, ClickHouse and DuckDB.

Importing this package installs the libraries of `requirements.txt` into the cache, and adds them to the
search path. So the tests call pyiceberg and Confluent's clients directly, and no other suite waits for them.
"""

import pathlib
import site
import sys

from ottla_compat.lib import clients

HERE = pathlib.Path(__file__).parent


def install_libraries(name, requirements):
    """Returns the cache's directory `name`, with exactly the packages that the file `requirements` pins."""

    def build(directory):
        options = ["--quiet", "--no-compile", "--no-deps", "--disable-pip-version-check"]
        options += ["--target", directory, "--requirement", requirements]
        clients.run(sys.executable, "-m", "pip", "install", *options)

    return clients.once(name, [requirements], build)


site.addsitedir(install_libraries("table-libraries", HERE / "requirements.txt"))
