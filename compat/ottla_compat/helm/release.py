"""One installed release of the chart, and the operations of the guide on it."""

import base64
import contextlib
import json
import time

from ottla_compat.helm import programs

NAME = "ottla"
TIMEOUT_S = 180
# Only the timing and the sizes differ from the defaults.
FAST = {
    "minReadySeconds": 0,
    "startupProbe": {"periodSeconds": 1},
    "readinessProbe": {"periodSeconds": 1},
    "config": {
        "ottla.shard.count": 2,
        "offsets.topic.num.partitions": 3,
        # The previous address of a pod drops all packets.
        "socket.connection.setup.timeout.ms": 3000,
    },
}


def merged(base, changes):
    """Merges values as Helm does."""
    nested = {key: merged(base.get(key, {}), it) for key, it in changes.items() if isinstance(it, dict)}
    return base | changes | nested


class Release:
    """The release in a new namespace. `values` are those of the last successful `upgrade`."""

    def __init__(self, api, nodes, checks, namespace):
        self.api, self.nodes, self.checks, self.namespace, self.values = api, nodes, checks, namespace, FAST
        self.pod_domain = f"{NAME}-headless.{namespace}.svc.cluster.local"
        self.service = f"{NAME}.{namespace}.svc.cluster.local"
        api.create_namespace(namespace)

    def try_upgrade(self, changes, *options):
        """Installs or upgrades the release with `changes` to its values. Returns Helm's process."""
        values = merged(self.values, changes)
        done = programs.helm("upgrade", "--install", "-n", self.namespace, *options, NAME, values=values)
        if done.returncode == 0:
            self.values = values
        return done

    def upgrade(self, changes, *options):
        return programs.output(self.try_upgrade(changes, *options))

    def kubectl(self, *arguments):
        return programs.output(programs.run("kubectl", "-n", self.namespace, *arguments))

    def pod(self, ordinal):
        return self.nodes.pods[f"{NAME}-{ordinal}"]

    def uids(self):
        return [self.pod(ordinal).uid for ordinal in range(3)]

    def ottla(self, line, stdin="", ordinal=0):
        """Runs a command of `ottla` in a pod, and returns its output."""
        return programs.output(self.pod(ordinal).execute("ottla", *line.split(), stdin=stdin))

    def voters(self):
        return sorted(json.loads(self.ottla("cluster --json"))["quorum"]["voters"])

    def secret(self, name, key):
        return base64.b64decode(self.api.get(self.namespace, f"secrets/{name}")["data"][key]).decode()

    def wait(self, description, condition):
        """Checks that `condition` becomes true. Raises `RuntimeError` if not, or if a pod has failed."""
        began = time.monotonic()
        while not self.nodes.problems() and time.monotonic() - began < TIMEOUT_S:
            with contextlib.suppress(OSError, KeyError, RuntimeError):
                if condition():
                    return self.checks.expect(description, time.monotonic() - began)
            time.sleep(0.1)
        raise RuntimeError(f"{description}: {self.nodes.problems() or 'timed out'}")

    def stays(self, description, condition, seconds=2.5):
        """Checks that `condition` holds for a time that covers several probes."""
        deadline = time.monotonic() + seconds
        while (holds := condition()) and time.monotonic() < deadline:
            time.sleep(0.1)
        self.checks.expect(description, holds)

    def wait_for_rollout(self, description, replaced=()):
        """Waits until all pods are up to date and ready, and none has one of the uids in `replaced`."""

        def is_complete():
            found = self.api.get(self.namespace, f"statefulsets/{NAME}")
            status, count = found["status"], found["spec"]["replicas"]
            pods = [self.pod(ordinal) for ordinal in range(count)]
            return (
                status["observedGeneration"] == found["metadata"]["generation"]
                and status["replicas"] == status["updatedReplicas"] == status["readyReplicas"] == count
                and all(it.is_ready and not it.is_terminating() and it.uid not in replaced for it in pods)
            )

        self.wait(description, is_complete)

    def delete_volume(self, ordinal):
        self.api.call("DELETE", self.namespace, f"persistentvolumeclaims/data-{NAME}-{ordinal}")

    def delete_pod(self, ordinal, is_forced=False):
        options = {"gracePeriodSeconds": 0} if is_forced else None
        self.api.call("DELETE", self.namespace, f"pods/{NAME}-{ordinal}", options)

    def hold(self, *ordinals):
        """Keeps new pods with exactly these ordinals from starting."""
        self.nodes.held = {f"{NAME}-{ordinal}" for ordinal in ordinals}
