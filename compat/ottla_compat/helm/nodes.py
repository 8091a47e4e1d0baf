"""The stand-in for the scheduler and the kubelets, which runs the pods of one namespace at a time."""

import contextlib
import itertools
import threading

from ottla_compat.helm.control_plane import ApiError
from ottla_compat.helm.pod import Pod
from ottla_compat.helm.sandbox import Sandbox
from ottla_compat.helm.services import Services
from ottla_compat.lib import netns

# The zone of each node. Pod N runs on node N.
ZONES = ("zone-a", "zone-b", "zone-c", "zone-a")
POLL_INTERVAL_S = 0.2


def address(index):
    return f"10.50.0.{10 + index}"


class Nodes:
    """The nodes. `pods` has the latest pod of each name, and pods whose names are in `held` do not start."""

    def __init__(self, api, directory):
        self._api, self._directory, self._services = api, directory, Services(api, directory)
        self._numbers, self._all, self._errors = itertools.count(1), [], []
        self.pods, self.held = {}, set()
        for index, zone in enumerate(ZONES):
            metadata = {"name": f"node-{index}", "labels": {"topology.kubernetes.io/zone": zone}}
            api.call("POST", None, "nodes", {"metadata": metadata})
            netns.run("ip", "addr", "add", f"{address(index)}/16", "dev", "bridge")

    def problems(self):
        """Returns the failures of the pods and of this agent, such as a container that has exited."""
        return self._errors + [problem for pod in self._all for problem in pod.problems]

    @contextlib.contextmanager
    def running(self, namespace):
        """Runs the pods of `namespace`, and kills them at the end."""
        self.pods, self._all, stop = {}, [], threading.Event()
        thread = threading.Thread(target=self._run, args=(namespace, stop), daemon=True)
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()
            for pod in self._all:
                pod.manifest = None
                if pod.process:
                    pod.process.kill()
            for pod in self._all:
                pod.thread.join()

    def _run(self, namespace, stop):
        try:
            while not stop.wait(POLL_INTERVAL_S):
                manifests = {it["metadata"]["uid"]: it for it in self._api.items(namespace, "pods")}
                for pod in self._all:
                    pod.manifest = manifests.pop(pod.uid, None)
                for manifest in manifests.values():
                    # The pod or its claim may have been deleted meanwhile.
                    with contextlib.suppress(ApiError):
                        self._admit(namespace, manifest)
                self._services.update(namespace)
        except Exception as error:
            self._errors.append(f"the node agent failed: {error!r}")

    def _admit(self, namespace, manifest):
        metadata, spec = manifest["metadata"], manifest["spec"]
        name, index = metadata["name"], int(metadata["labels"].get("apps.kubernetes.io/pod-index", 0))
        if "nodeName" in spec:
            if name in self.pods and self.pods[name].thread.is_alive():
                return
            sandbox = Sandbox(self._api, manifest, self._directory, next(self._numbers), address(index))
            pod = Pod(self._api, manifest, sandbox, address(index), self._directory)
            pod.thread.start()
            self._all.append(pod)
            self.pods[name] = pod
        elif name not in self.held and all(self._is_usable(namespace, it) for it in spec["volumes"]):
            # The API server copies the node's zone to the pod at this point.
            binding = {"metadata": {"name": name}, "target": {"kind": "Node", "name": f"node-{index}"}}
            self._api.call("POST", namespace, f"pods/{name}/binding", binding)

    def _is_usable(self, namespace, volume):
        if claim := volume.get("persistentVolumeClaim"):
            claim = self._api.get(namespace, f"persistentvolumeclaims/{claim['claimName']}")
            return "deletionTimestamp" not in claim["metadata"]
        return True
