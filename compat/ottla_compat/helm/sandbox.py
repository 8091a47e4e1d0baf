"""The environment of one pod: a network namespace, a read-only root with its volumes, and its variables.

All of it is derived from the pod's manifest and the objects that it refers to, as the API server stores them.
"""

import base64
import os
import re
import shlex
import subprocess

from ottla_compat.lib import netns, paths

HOST_DIRECTORIES = ("/lib", "/lib64", "/usr/lib", "/proc")


def image_environment():
    """Returns the variables that the Dockerfile sets. The chart must override the image's defaults."""
    with open(os.path.join(paths.ROOT, "Dockerfile")) as file:
        lines = re.findall(r"^ENV (.*)", file.read().replace("\\\n", ""), re.MULTILINE)
    return {"PATH": "/usr/local/bin"} | dict(word.split("=", 1) for word in shlex.split(" ".join(lines)))


class Sandbox:
    """The sandbox of `manifest` in `directory`. `number` is unique, so each pod gets a new IP address."""

    def __init__(self, api, manifest, directory, number, node_ip):
        self._api, self._manifest, self._directory, self._node_ip = api, manifest, directory, node_ip
        self._namespace, self._spec = manifest["metadata"]["namespace"], manifest["spec"]
        self._root, self._network = os.path.join(directory, f"pod-{number}"), f"pod{number}"
        self._projected, self.volumes, self.ip = {}, {}, f"10.50.1.{number}"

    def create(self):
        """Creates the network and the mounts. They are private to the scenario's mount namespace."""
        name = self._network
        netns.run("ip", "netns", "add", name)
        netns.run("ip", "link", "add", name, "type", "veth", "peer", "name", "eth0", "netns", name)
        netns.run("ip", "link", "set", name, "master", "bridge", "up")
        script = f"link set lo up\naddr add {self.ip}/16 dev eth0\nlink set eth0 up\n"
        subprocess.run(["ip", "-n", name, "-batch", "-"], input=script, text=True, check=True)
        binds = [(path, path, True) for path in HOST_DIRECTORIES if os.path.exists(path)]
        binds += [(path, path, False) for path in ("/dev/null", "/dev/urandom", "/etc/hosts")]
        binds.append((paths.ottla_binary(), "/usr/local/bin/ottla", True))
        binds.append((os.path.join(paths.ROOT, "deploy", "docker"), "/usr/local/lib/ottla", True))
        self.volumes = {volume["name"]: self._create_volume(volume) for volume in self._spec["volumes"]}
        self.refresh_volumes()
        # The containers of the chart's pods all have the same mounts.
        for mount in self._spec["containers"][0]["volumeMounts"]:
            binds.append((self.volumes[mount["name"]], mount["mountPath"], mount.get("readOnly", False)))
        # The root belongs to the user root, so the container cannot write outside of its volumes.
        for source, target, is_read_only in binds:
            target = self._root + target
            os.makedirs(target if os.path.isdir(source) else os.path.dirname(target), exist_ok=True)
            if not os.path.isdir(source):
                open(target, "w").close()
            netns.run("mount", "--bind", "-o", "ro" if is_read_only else "rw", source, target)

    def remove_network(self):
        netns.run("ip", "link", "delete", self._network)

    def command(self, container, line=None):
        """Returns the command line and the environment of a container, or of `line` inside of it."""
        environment = image_environment()
        for variable in container["env"]:
            environment[variable["name"]] = self._value(variable)
        if line is None:
            line = ["ottla", *container["args"]]
            line = [re.sub(r"\$\((\w+)\)", lambda name: environment[name[1]], word) for word in line]
        context = self._spec["securityContext"]
        enter = [paths.need("nsenter"), f"--net=/run/netns/{self._network}", paths.need("chroot")]
        enter += [f"--userspec={context['runAsUser']}:{context['runAsGroup']}"]
        return [*enter, f"--groups={context['fsGroup']}", self._root, *line], environment

    def refresh_volumes(self):
        """Updates the volumes of config maps and secrets as the kubelet does, by replacing `..data`."""
        for volume in self._spec["volumes"]:
            files, mode = self._files(volume)
            if files is None or self._projected.get(volume["name"]) == files:
                continue
            self._projected[volume["name"]], directory = files, self.volumes[volume["name"]]
            version = f"..{len(os.listdir(directory))}"
            os.mkdir(os.path.join(directory, version))
            for name, content in files.items():
                with open(os.path.join(directory, version, name), "wb") as file:
                    file.write(content)
                    os.fchown(file.fileno(), 0, self._spec["securityContext"]["fsGroup"])
                    os.fchmod(file.fileno(), mode)
                if not os.path.islink(os.path.join(directory, name)):
                    os.symlink(f"..data/{name}", os.path.join(directory, name))
            os.symlink(version, os.path.join(directory, "..new"))
            os.rename(os.path.join(directory, "..new"), os.path.join(directory, "..data"))

    def _create_volume(self, volume):
        path = f"{self._root}-{volume['name']}"
        if claim := volume.get("persistentVolumeClaim"):
            claim = self._api.get(self._namespace, f"persistentvolumeclaims/{claim['claimName']}")
            path = os.path.join(self._directory, f"volume-{claim['metadata']['uid']}")
        os.makedirs(path, exist_ok=True)
        if claim or "emptyDir" in volume:
            os.makedirs(os.path.join(path, "lost+found"), mode=0o700, exist_ok=True)
            os.chown(path, 0, self._spec["securityContext"]["fsGroup"])
            os.chmod(path, 0o2775)
        return path

    def _files(self, volume):
        """Returns the files of a volume and their mode, or `None` twice for a writable volume."""
        if source := volume.get("configMap"):
            texts = self._api.get(self._namespace, f"configmaps/{source['name']}")["data"]
            return {name: text.encode() for name, text in texts.items()}, source["defaultMode"]
        if source := volume.get("secret"):
            return self._secret(source["secretName"], source.get("items")), source["defaultMode"]
        if source := volume.get("projected"):
            files = {}
            for part in source["sources"]:
                files |= self._secret(part["secret"]["name"], part["secret"]["items"])
            return files, source["defaultMode"]
        return None, None

    def _secret(self, name, items=None):
        data = self._api.get(self._namespace, f"secrets/{name}")["data"]
        items = items or [{"key": key, "path": key} for key in data]
        return {item["path"]: base64.b64decode(data[item["key"]]) for item in items}

    def _value(self, variable):
        source, metadata = variable.get("valueFrom"), self._manifest["metadata"]
        if source is None:
            return variable["value"]
        if reference := source.get("secretKeyRef"):
            return self._secret(reference["name"])[reference["key"]].decode()
        fields = {f"metadata.labels['{key}']": value for key, value in metadata["labels"].items()}
        fields |= {"metadata.name": metadata["name"], "status.hostIP": self._node_ip}
        return fields[source["fieldRef"]["fieldPath"]]
