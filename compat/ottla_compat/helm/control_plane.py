"""A real control plane: etcd, kube-apiserver and kube-controller-manager.

It uses fixed ports, so the process must have called `netns.enter`.
"""

import contextlib
import http.client
import json
import os
import ssl
import subprocess
import threading

from ottla_compat.helm import programs
from ottla_compat.lib import cluster, netns, pki

ADDRESS, PORT, TOKEN = "10.50.0.1", 6443, "token"
CONTROLLERS = "statefulset,job,serviceaccount,disruption,endpointslice,garbagecollector,pvc-protection"
# The kinds of other projects that the chart uses. They are registered without their schemas.
CUSTOM_KINDS = {
    "Certificate": "cert-manager.io",
    "PodMonitor": "monitoring.coreos.com",
    "ServiceMonitor": "monitoring.coreos.com",
}
GROUPS = {
    "statefulsets": "apis/apps/v1",
    "endpointslices": "apis/discovery.k8s.io/v1",
    "poddisruptionbudgets": "apis/policy/v1",
    "customresourcedefinitions": "apis/apiextensions.k8s.io/v1",
    **{f"{kind.lower()}s": f"apis/{group}/v1" for kind, group in CUSTOM_KINDS.items()},
}


class ApiError(OSError):
    """An error response of the API server."""

    def __init__(self, status, message):
        super().__init__(f"{status}: {message}")
        self.status = status


class Api:
    """A client of the API server, with one connection for each thread."""

    def __init__(self, ca_path):
        self._context, self._local = ssl.create_default_context(cafile=ca_path), threading.local()

    def call(self, method, namespace, resource, body=None):
        """Sends a request for `resource`, such as `pods/NAME/status`. `namespace` may be `None`."""
        scope = f"namespaces/{namespace}/" if namespace else ""
        path = f"/{GROUPS.get(resource.split('/')[0], 'api/v1')}/{scope}{resource}"
        content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": content_type}
        # A connection is only kept after a complete exchange.
        connection = vars(self._local).pop("connection", None) or http.client.HTTPSConnection(
            ADDRESS, PORT, context=self._context, timeout=60
        )
        connection.request(method, path, body and json.dumps(body), headers)
        response = connection.getresponse()
        text = response.read().decode()
        self._local.connection = connection
        if response.status >= 300:
            raise ApiError(response.status, text)
        return json.loads(text)

    def get(self, namespace, resource):
        return self.call("GET", namespace, resource)

    def items(self, namespace, resource):
        return self.get(namespace, resource)["items"]

    def create_namespace(self, name):
        """Creates a namespace that only admits pods of the security level `restricted`."""
        labels = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")}
        self.call("POST", None, "namespaces", {"metadata": {"name": name, "labels": labels}})

    def put_secret(self, namespace, name, texts):
        secret = {"metadata": {"name": name}, "stringData": texts}
        try:
            self.call("PUT", namespace, f"secrets/{name}", secret)
        except ApiError:
            self.call("POST", namespace, "secrets", secret)


@contextlib.contextmanager
def start(directory, authority):
    """Runs the control plane, and yields its `Api`. Helm and kubectl find it through the environment."""

    def path(name):
        return os.path.join(directory, name)

    def launch(name, *arguments):
        with open(path(f"{name}.log"), "w") as log:
            command = [os.path.join(programs.directory(), name), *arguments]
            process = subprocess.Popen(command, stdout=log, stderr=log)
        stack.callback(process.wait)
        stack.callback(process.kill)

    netns.run("ip", "addr", "add", f"{ADDRESS}/16", "dev", "bridge")
    _write_files(path, authority)
    os.environ.update(KUBECONFIG=path("kubeconfig"), KUBECACHEDIR=path("cache"), NO_PROXY="*", no_proxy="*")
    # The syncs of etcd would compete with those of other suites.
    os.mkdir(path("etcd"))
    netns.run("mount", "-t", "tmpfs", "-o", "mode=700", "none", path("etcd"))
    with contextlib.ExitStack() as stack:
        launch("etcd", f"--data-dir={path('etcd')}")
        launch(
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            f"--advertise-address={ADDRESS}",
            f"--tls-cert-file={path('tls.crt')}",
            f"--tls-private-key-file={path('tls.key')}",
            f"--token-auth-file={path('tokens')}",
            f"--service-account-key-file={path('tls.key')}",
            f"--service-account-signing-key-file={path('tls.key')}",
            "--service-account-issuer=https://kubernetes.default.svc",
            "--service-cluster-ip-range=10.96.0.0/16",
            # The first is on by default from Kubernetes 1.35. The second needs a newer etcd.
            "--feature-gates=PodTopologyLabelsAdmission=true,SizeBasedListCostEstimate=false",
        )
        api = Api(authority.path)
        if cluster.wait(lambda: api.get(None, "namespaces/default"), 180) is None:
            raise RuntimeError(f"kube-apiserver did not start; see {path('kube-apiserver.log')}")
        for kind, group in CUSTOM_KINDS.items():
            api.call("POST", None, "customresourcedefinitions", _definition(kind, group))
        launch(
            "kube-controller-manager",
            f"--kubeconfig={path('kubeconfig')}",
            f"--controllers={CONTROLLERS}",
            "--leader-elect=false",
            "--secure-port=0",
        )
        yield api


def _write_files(path, authority):
    files = authority.issue("kube-apiserver", addresses=[ADDRESS], algorithm=pki.RSA)
    files["tokens"] = f"{TOKEN},admin,admin,system:masters\n"
    server = {"server": f"https://{ADDRESS}:{PORT}", "certificate-authority": authority.path}
    files["kubeconfig"] = json.dumps(
        {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": server}],
            "users": [{"name": "test", "user": {"token": TOKEN}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
    )
    for name, text in files.items():
        with open(os.open(path(name), os.O_CREAT | os.O_WRONLY, 0o600), "w") as file:
            file.write(text)


def _definition(kind, group):
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    return {
        "metadata": {"name": f"{kind.lower()}s.{group}"},
        "spec": {
            "group": group,
            "scope": "Namespaced",
            "names": {"kind": kind, "plural": f"{kind.lower()}s"},
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
        },
    }
