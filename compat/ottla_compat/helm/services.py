"""The data plane of services, driven by their endpoint slices: DNS names, node ports and load balancers."""

import contextlib
import os
import socket
import threading

from ottla_compat.lib import netns

# The hosts file is overwritten in place with a text of this size, so that readers never find it truncated.
HOSTS_SIZE = 8192


class Services:
    """Replaces CoreDNS with /etc/hosts, and kube-proxy and load balancers with TCP proxies."""

    def __init__(self, api, directory):
        self._api, self._text, self._targets, self._balancers = api, None, {}, {}
        self._hosts = os.open(os.path.join(directory, "hosts"), os.O_CREAT | os.O_WRONLY, 0o644)
        netns.run("mount", "--bind", os.path.join(directory, "hosts"), "/etc/hosts")

    def update(self, namespace):
        lines, targets = ["127.0.0.1 localhost"], {}
        slices = self._api.items(namespace, "endpointslices")
        for service in self._api.items(namespace, "services"):
            name, spec = service["metadata"]["name"], service["spec"]
            own = [it for it in slices if it["metadata"]["labels"]["kubernetes.io/service-name"] == name]
            ready = [(it, end) for it in own for end in it["endpoints"] or [] if end["conditions"]["ready"]]
            domain = f"{name}.{namespace}.svc.cluster.local"
            for endpoint_slice, endpoint in ready:
                (address,) = endpoint["addresses"]
                # A cluster IP is not translated: its name resolves to the ready pods.
                host = f"{endpoint['hostname']}.{domain}" if spec["clusterIP"] == "None" else domain
                lines.append(f"{address} {host}")
                target = (address, endpoint_slice["ports"][0]["port"])
                if spec["type"] == "NodePort":
                    targets["0.0.0.0", spec["ports"][0]["nodePort"]] = target
                elif spec["type"] == "LoadBalancer":
                    host = service["metadata"]["annotations"]["external-dns.alpha.kubernetes.io/hostname"]
                    targets[self._balancer(host), spec["ports"][0]["port"]] = target
        for listener in targets.keys() - self._targets.keys():
            server = socket.create_server(listener)
            threading.Thread(target=self._accept, args=(server, listener), daemon=True).start()
        self._targets = dict.fromkeys(self._targets) | targets
        lines += [f"{address} {host}" for host, address in self._balancers.items()]
        if (text := "\n".join(lines).ljust(HOSTS_SIZE, "\n")) != self._text:
            self._text = text
            os.pwrite(self._hosts, text.encode(), 0)

    def _balancer(self, host):
        if host not in self._balancers:
            self._balancers[host] = f"10.50.2.{len(self._balancers) + 1}"
            netns.run("ip", "addr", "add", f"{self._balancers[host]}/16", "dev", "bridge")
        return self._balancers[host]

    def _accept(self, server, listener):
        while True:
            client, _ = server.accept()
            threading.Thread(target=_forward, args=(client, self._targets.get(listener)), daemon=True).start()


def _forward(client, target):
    with client, contextlib.suppress(OSError):
        if target is None:
            return
        with socket.create_connection(target, timeout=1) as upstream:
            upstream.settimeout(None)
            responses = threading.Thread(target=_copy, args=(upstream, client), daemon=True)
            responses.start()
            _copy(client, upstream)
            responses.join()


def _copy(source, sink):
    with contextlib.suppress(OSError):
        sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(1 << 16):
            sink.sendall(data)
    with contextlib.suppress(OSError):
        sink.shutdown(socket.SHUT_RDWR)
