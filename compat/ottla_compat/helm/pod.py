"""The kubelet's work for one pod: its containers, probes, status and graceful termination."""

import contextlib
import datetime
import http.client
import os
import subprocess
import threading
import time

from ottla_compat.helm.control_plane import ApiError

POLL_INTERVAL_S = 0.05


class Pod:
    """A running pod. The node agent updates `manifest`, and sets it to `None` once the pod is deleted."""

    def __init__(self, api, manifest, sandbox, node_ip, log_directory):
        self.manifest, self.sandbox, self.node_ip = manifest, sandbox, node_ip
        metadata, self._spec = manifest["metadata"], manifest["spec"]
        self.namespace, self.name, self.uid = metadata["namespace"], metadata["name"], metadata["uid"]
        self.log = os.path.join(log_directory, f"{self.namespace}-{self.name}.log")
        self.is_ready, self.process, self.problems = False, None, []
        self._api, self._container = api, self._spec["containers"][0]
        self.thread = threading.Thread(target=self._run, daemon=True)

    def execute(self, *line, stdin=""):
        """Runs a command in the pod's container, as `kubectl exec` does."""
        command, environment = self.sandbox.command(self._container, line)
        return subprocess.run(command, env=environment, input=stdin, capture_output=True, text=True)

    def passes(self, path, port="http", timeout=5):
        """Returns `True` if a GET request for `path` succeeds."""
        port = next(it["containerPort"] for it in self._container["ports"] if it["name"] == port)
        connection = http.client.HTTPConnection(self.sandbox.ip, port, timeout=timeout)
        with contextlib.closing(connection), contextlib.suppress(OSError, http.client.HTTPException):
            connection.request("GET", path)
            return connection.getresponse().status == 200
        return False

    def is_terminating(self):
        manifest = self.manifest
        return manifest is None or "deletionTimestamp" in manifest["metadata"]

    def _run(self):
        try:
            self.sandbox.create()
            self._report("Running")
            if self._spec["restartPolicy"] == "Always":
                self._serve()
                self._terminate()
            else:
                self._complete()
            options = {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}}
            self.sandbox.remove_network()
            with contextlib.suppress(ApiError):
                self._api.call("DELETE", self.namespace, f"pods/{self.name}", options)
        except Exception as error:
            self.problems.append(f"{self.name}: {error!r}")

    def _launch(self, container):
        command, environment = self.sandbox.command(container)
        with open(self.log, "a") as log:
            self.process = subprocess.Popen(command, env=environment, stdout=log, stderr=log)

    def _complete(self):
        """Runs the containers of a job in order, and repeats each until it succeeds."""
        for container in self._spec["initContainers"] + self._spec["containers"]:
            self._launch(container)
            while self.process.wait() and not self.is_terminating():
                time.sleep(1)
                self._launch(container)
        self._report("Succeeded")
        while not self.is_terminating():
            time.sleep(POLL_INTERVAL_S)

    def _serve(self):
        """Runs the container and its probes. A restart that the kubelet would perform counts as a problem."""
        self._launch(self._container)
        active, due_at, failures = ["startupProbe"], {}, {}
        while not self.is_terminating():
            if self.process.poll() is not None and not self.is_terminating():
                raise RuntimeError(f"the container exited with {self.process.returncode}")
            for kind in [kind for kind in active if due_at.get(kind, 0) <= time.monotonic()]:
                probe = self._container[kind]
                due_at[kind] = time.monotonic() + probe["periodSeconds"]
                get = probe["httpGet"]
                has_passed = self.passes(get["path"], get["port"], probe["timeoutSeconds"])
                failures[kind] = 0 if has_passed else failures.get(kind, 0) + 1
                has_failed = failures[kind] >= probe["failureThreshold"]
                if kind == "startupProbe" and has_passed:
                    active = ["livenessProbe", "readinessProbe"]
                elif kind != "readinessProbe" and has_failed:
                    raise RuntimeError(f"the {kind} failed")
                elif kind == "readinessProbe":
                    self._set_ready(has_passed or self.is_ready and not has_failed)
                    with contextlib.suppress(ApiError):
                        self.sandbox.refresh_volumes()
            time.sleep(POLL_INTERVAL_S)

    def _terminate(self):
        deadline = time.monotonic() + self._spec["terminationGracePeriodSeconds"]
        manifest = self.manifest
        if manifest is None or manifest["metadata"]["deletionGracePeriodSeconds"] == 0:
            # A forced deletion stands for the failure of the node.
            self.process.kill()
        elif hook := self._container.get("lifecycle"):
            self.execute(*hook["preStop"]["exec"]["command"])
        self._set_ready(False)
        self.process.terminate()
        self.process.wait(deadline - time.monotonic())

    def _set_ready(self, is_ready):
        if is_ready != self.is_ready:
            self.is_ready = is_ready
            self._report("Running")

    def _report(self, phase):
        now = datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        ready = {"type": "Ready", "status": str(self.is_ready), "lastTransitionTime": now}
        status = {"phase": phase, "conditions": [ready], "hostIP": self.node_ip, "podIP": self.sandbox.ip}
        patch = {"metadata": {"uid": self.uid}, "status": status | {"podIPs": [{"ip": self.sandbox.ip}]}}
        try:
            self._api.call("PATCH", self.namespace, f"pods/{self.name}/status", patch)
        except ApiError as error:
            # The pod has been deleted, or replaced by another with its name.
            if error.status not in (404, 409, 422):
                raise
