"""The actions of the pages that run on three secured nodes: security, exactly-once and Connect."""

import functools
import json
import re
import shutil
import subprocess
import tempfile
from collections.abc import Callable
from pathlib import Path

from ottla_compat.guide.deployment import NODES, Deployment
from ottla_compat.guide.shell import Shell
from ottla_compat.lib import clients, cluster, hosts, maven, paths

EXACTLY_ONCE_PAGE = "docs/guide/exactly-once.md"
HOME = f"/home/{hosts.USER}"
TIMEOUT_S = 180

_CREATE_CA = """
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=root -keyout root.key -out ca.pem
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=issuer -CA ca.pem -CAkey root.key \
  -keyout issuer.key -out issuer.crt
"""
_SIGN = """
openssl x509 -req -in {name}.csr -CA issuer.crt -CAkey issuer.key -copy_extensions copy -out leaf.crt
cat leaf.crt issuer.crt > {name}.crt
"""
# Another holder of a certificate from the company's CA.
_CREATE_STRANGER = f"""
openssl req -newkey rsa:2048 -nodes -subj /CN=printer -addext extendedKeyUsage=clientAuth \
  -keyout stranger.key -out stranger.csr
{_SIGN.format(name="stranger")}
cat stranger.key stranger.crt > stranger.pem
"""
_CONNECT_SCRIPT = """#!/bin/sh
exec java -Xmx512m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp '/opt/kafka/*' \
  org.apache.kafka.connect.cli.ConnectDistributed "$@"
"""
# The host has a copy of this machine's files, so the test's database gets a configuration of its own.
_START_POSTGRESQL = """
mount -t tmpfs -o mode=755 tmpfs /etc/postgresql
version=$(ls /usr/lib/postgresql | sort -n | tail -1)
pg_createcluster --locale C.UTF-8 "$version" guide
systemctl start postgresql "postgresql@$version-guide"
"""


class SecuredDeployment(Deployment):
    """A deployment in which the test plays the company's CA, and installs the programs beside Ottla."""

    def sign_requests(self) -> None:
        """Signs each host's request with an intermediate CA, and gives the host its chain and the root."""
        with tempfile.TemporaryDirectory() as directory:
            office = Path(directory)
            _run_in(office, _CREATE_CA + _CREATE_STRANGER)
            shutil.copyfile(office / "stranger.pem", self._path("node-1", f"{HOME}/stranger.pem"))

            for name in NODES:
                shutil.copyfile(self._path(name, f"{HOME}/node.csr"), office / "node.csr")
                _run_in(office, _SIGN.format(name="node"))
                for file in ("node.crt", "ca.pem"):
                    shutil.copyfile(office / file, self._path(name, f"{HOME}/{file}"))

    def verify_refusals(self) -> None:
        """Checks that neither a user nor another certificate of the CA has more rights than it was given."""
        billing = "--sasl-user billing --sasl-password-file billing.password"
        self._expect_refusal(f"ottla topic create other {billing}", "authoriz")

        stranger = "--profile none -b node-2:9094 --tls-ca ca.pem --tls-cert stranger.pem"
        self._expect_refusal(f"ottla topic create other {stranger}", "authoriz")

    def verify_rotation(self) -> None:
        """Checks that the previous password is useless."""
        command = "ottla topic list --sasl-user billing --sasl-password-file billing.password"
        self._wait_until(lambda: self.shells["node-1"].run(command)[0] != 0)
        self._expect_refusal(command, "credentials")

    def install_python_client(self, name: str) -> None:
        [packages] = Path(clients.python()).parents[1].glob("lib/*/site-packages")
        shutil.copytree(packages, self._path(name, "/opt/python"))
        self.shells[name].check("export PYTHONPATH=/opt/python")

    def verify_exactly_once(self, name: str) -> None:
        """Kills the page's program three times, and a node once. Each purchase must have one invoice."""
        shell = self.shells[name]
        page = Path(paths.ROOT, EXACTLY_ONCE_PAGE).read_text()
        [program] = re.findall(r"```python\n(.*?)```", page, re.DOTALL)
        self._path(name, f"{HOME}/invoicer.py").write_text(program)

        def invoices() -> list[str]:
            return _committed(shell, "invoices")

        def has_more_invoices(count: int) -> bool:
            return len(invoices()) > count

        purchases = ["apples", "bread", "coffee"]
        for crash in range(3):
            count_before = len(invoices())
            shell.check(f"seq -f {crash}-%g 100 | ottla produce purchases")
            purchases += [f"{crash}-{number}" for number in range(1, 101)]

            shell.check("python3 invoicer.py >> invoicer.log 2>&1 &")
            self._wait_until(functools.partial(has_more_invoices, count_before))
            if crash == 1:
                self.crash("node-3")
            shell.run("kill -KILL $!; wait $!")

        # The loop stands for the supervisor that the page asks for.
        shell.check("while :; do python3 invoicer.py; done >> invoicer.log 2>&1 &")
        expected = sorted(f"invoice for {purchase}" for purchase in purchases)
        self._wait_until(lambda: set(invoices()) == set(expected))
        assert sorted(invoices()) == expected, "invoices are duplicated"

    def install_connect(self, name: str) -> None:
        """Provides what the page tells the reader to download."""
        jars = maven.dependencies("connect", Path(paths.COMPAT, "ottla_compat/connect/pom.xml"))
        shutil.copytree(jars, self._path(name, "/opt/kafka"))
        script = self._path(name, "/usr/local/bin/connect-distributed.sh")
        script.write_text(_CONNECT_SCRIPT)
        script.chmod(0o755)

        [plugin] = maven.dependencies("debezium", Path(__file__).with_name("debezium.xml")).glob("*.tar.gz")
        shutil.copyfile(plugin, self._path(name, f"{HOME}/{plugin.name}"))

    def start_postgresql(self, name: str) -> None:
        paths.need("pg_createcluster")
        self._as_root(name, _START_POSTGRESQL)

    def verify_changes(self, name: str) -> None:
        """Inserts rows before and after the crash of a node. Each must reach the topic once."""
        shell = self.shells[name]
        insert = 'sudo -iu postgres psql -c "INSERT INTO customers SELECT generate_series({}, {})"'
        shell.check(insert.format(2, 500))
        self.crash("node-2")
        shell.check(insert.format(501, 1000))

        def inserted_ids() -> list[int]:
            changes = [json.loads(record) for record in _committed(shell, "shop.public.customers")]
            return sorted(change["after"]["id"] for change in changes if change["op"] == "c")

        self._wait_until(lambda: 1000 in inserted_ids())
        assert inserted_ids() == list(range(2, 1001))

    def _path(self, name: str, path: str) -> Path:
        return Path(self.hosts[name].path(path))

    def _expect_refusal(self, command: str, reason: str) -> None:
        code, output = self.shells["node-1"].run(command)
        assert code == 1 and reason in output.lower(), f"`{command}` exited with {code}: {output}"

    def _wait_until(self, condition: Callable[[], bool]) -> None:
        is_met = cluster.wait(condition, TIMEOUT_S) is not None
        assert is_met, self.shells["node-1"].run("tail -n 30 *.log")[1]


def _run_in(directory: Path, script: str) -> None:
    paths.need("openssl")
    done = subprocess.run(["bash", "-ec", script], cwd=directory, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr


def _committed(shell: Shell, topic: str) -> list[str]:
    """Returns the values of the committed records."""
    output: str = shell.check(f"ottla consume {topic} --isolation-level read_committed 2>/dev/null")
    return output.splitlines()
