"""The hosts of the guide's pages about clusters, and the actions that their `do` comments call."""

import os
import re
import shutil

from ottla_compat.guide.runner import Runner
from ottla_compat.guide.shell import Shell
from ottla_compat.lib import broker, cluster, hosts

CLUSTER_PAGE = "docs/guide/cluster.md"
NODES = {"node-1": "10.0.0.1", "node-2": "10.0.0.2", "node-3": "10.0.0.3"}
BATCH_RECORDS = 100

# Produces batches with `acks=all` until the file `stop` exists, and lists the acknowledged ones.
_LOAD = f"""
rm -f stop; touch acknowledged
until [ -e stop ]; do
  batch=$(date +%s%N)
  seq -f "$batch-%g" {BATCH_RECORDS} | ottla produce payments --timeout 10 && echo $batch >> acknowledged
  sleep 0.3
done > load.log 2>&1 &
"""

_SEPARATE_ROLE = """
echo 10.0.0.8 controller >> /etc/hosts
printf '%s\\n' process.roles={role} node.id={node_id} listeners={listener} \\
  controller.listener.names=CONTROLLER controller.quorum.bootstrap.servers=controller:9093 \\
  advertised.listeners={advertised} >> /etc/ottla/server.properties
install -d -m 750 -o ottla -g ottla /var/lib/ottla
sudo -u ottla ottla storage format -c /etc/ottla/server.properties -t MkU3OEVBNTcwNTJENDM2Qg {options}
systemctl start ottla
"""


class Deployment:
    """Three new hosts, each with the release archive in the user's home directory."""

    def __init__(self, checks, network, archive):
        self.checks, self.network, self.archive = checks, network, archive
        self.hosts, self.shells, self.loaded_host = network.hosts, {}, None
        for name, address in NODES.items():
            self._add(name, address)

    def run(self, page, **selection):
        Runner(self.checks, self.shells, self).run(page, **selection)

    def close(self):
        for shell in self.shells.values():
            shell.close()

    def print_journals(self):
        for name, host in self.hosts.items():
            if host.process:
                print(f"--- {name}\n{host.run('journalctl --no-pager -o cat -n 25 -u ottla').stdout}")

    def set_up(self, name, address):
        """Adds a node as the cluster guide describes, and makes all names known to all hosts."""
        self._add(name, address)
        for host in self.hosts.values():
            if host.process:
                names = "".join(f"{other.address} {other.name}\n" for other in self.hosts.values())
                self._as_root(host.name, f"printf '{names}' >> /etc/hosts")
        self.run(CLUSTER_PAGE, sections="12345", hosts=[name])

    def start_load(self, name):
        self.loaded_host = name
        self.shells[name].check("ottla topic create payments --partitions 6")
        self.shells[name].check(_LOAD)
        self._wait_for_acknowledgement()

    def verify_records(self):
        """Checks that writes succeed, and that the topic has every acknowledged record exactly once."""
        self._wait_for_acknowledgement()
        expected = [f"{batch}-{n + 1}" for batch in self._acknowledged() for n in range(BATCH_RECORDS)]
        records = self.shells[self.loaded_host].check("ottla consume payments 2>/dev/null").split()
        assert len(records) == len(set(records)), "records are duplicated"
        missing = set(expected) - set(records)
        assert not missing, f"{len(missing)} of {len(expected)} acknowledged records are lost: {min(missing)}"

    def place_sole_replica(self, topic, node_id):
        """Creates a topic whose only replica is on the given node, and has records."""
        shell = self.shells[self.loaded_host]
        shell.check(f"ottla topic create {topic} --partitions 1 --replication-factor 1")
        shell.check(f"ottla cluster move {topic}:0 --to {node_id}")
        shell.check(f"seq 10 | ottla produce {topic}")

    def give_up_lost_disk(self, node_id):
        """Sets the directory id that the diagnosis prints, which differs in each run."""
        shell = self.shells[self.loaded_host]
        _, diagnosis = shell.run("ottla diagnose")
        directory_id = re.search(r"The directory id is ([\w-]+)", diagnosis)[1]
        shell.check(f"ottla broker alter {node_id} --set ottla.lost.log.dir.ids={directory_id}")

    def crash(self, name):
        self._as_root(name, "systemctl kill --signal=KILL ottla")

    def empty_disk(self, name):
        self.network.run(f"find {self.hosts[name].root}/var/lib/ottla -mindepth 1 -delete")

    def power_off(self, *names):
        for name in names:
            self.hosts[name].disconnect()
        for name in names:
            self.hosts[name].power_off()
            self.shells.pop(name).close()

    def power_on(self, *names):
        for name in names:
            self.hosts[name].boot()
            self.shells[name] = Shell(self.hosts[name].login())

    def power_on_empty(self, *names):
        for name in names:
            self.empty_disk(name)
        self.power_on(*names)

    def lose_majority(self, *names):
        """Switches voters off, and waits until the survivor has noticed, which precedes any operator."""
        self.power_off(*names)
        probe = "curl --silent localhost:9404/safe-to-stop"
        assert cluster.wait(lambda: "no_controller" in self.shells[self.loaded_host].check(probe)) is not None

    def lose_separate_controller(self):
        """Replaces the cluster by a controller and a broker under load, and erases the controller's disk."""
        self.power_off(*NODES)
        for role, node_id, listener, options in [
            ("controller", 8, "CONTROLLER://{}:9093", "--standalone"),
            ("broker", 9, "PLAINTEXT://{}:9092", ""),
        ]:
            self._add(role, f"10.0.0.{node_id}")
            self.run(CLUSTER_PAGE, sections="3", hosts=[role])
            listeners = {"listener": listener.format("0.0.0.0"), "advertised": listener.format(role)}
            self._as_root(
                role, _SEPARATE_ROLE.format(role=role, node_id=node_id, options=options, **listeners)
            )
        self.start_load("broker")
        self._as_root(
            "controller", "systemctl kill -s KILL ottla; systemctl stop ottla; rm -r /var/lib/ottla"
        )

    def copy(self, name, source, target):
        """Copies a file between home directories."""
        path = f"/home/{hosts.USER}/{name}"
        shutil.copyfile(self.hosts[source].path(path), self.hosts[target].path(path))

    def _add(self, name, address):
        host = self.network.add(name, address)
        shutil.copyfile(self.archive, host.path(f"/home/{hosts.USER}/{os.path.basename(self.archive)}"))
        shards = f"[Service]\nEnvironment=KAFKA_OTTLA_SHARD_COUNT={broker.MANY_SHARDS['ottla.shard.count']}"
        drop_ins = "/etc/systemd/system/ottla.service.d"
        self._as_root(name, f"mkdir {drop_ins}; echo '{shards}' > {drop_ins}/shards.conf")
        self.shells[name] = Shell(host.login())

    def _as_root(self, name, script):
        done = self.hosts[name].run(script)
        assert done.returncode == 0, f"{script} on {name}: {done.stdout}"

    def _acknowledged(self):
        return self.shells[self.loaded_host].check("cat acknowledged").split()

    def _wait_for_acknowledgement(self):
        count = len(self._acknowledged())
        is_writable = cluster.wait(lambda: len(self._acknowledged()) > count, 90) is not None
        assert is_writable, self.shells[self.loaded_host].check("tail load.log")


class LaggingSurvivor(Deployment):
    """A deployment whose survivor leaves all ISRs before the majority is lost."""

    def lose_majority(self, *names):
        survivor = self.shells[self.loaded_host]
        survivor.check("touch stop; wait; sudo systemctl stop ottla")
        self.shells[names[0]].check("seq 1000 | ottla produce payments")
        self.power_off(*names)
        survivor.check(_LOAD)
