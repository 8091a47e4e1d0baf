"""A minimal machine with a real systemd as its PID 1. Requires root.

It has its own process, mount, network and cgroup namespaces. It shares only `/usr` with the host, read-only,
and has its own `/usr/local`.
"""

import os
import signal
import subprocess

from ottla_compat.lib import cluster, paths

FILES = {
    "etc/passwd": "root:x:0:0::/root:/bin/sh\n",
    "etc/group": "root:x:0:\n",
    "etc/hosts": "127.0.0.1 localhost\n",
    "etc/machine-id": "0123456789abcdef0123456789abcdef\n",
    "etc/systemd/system/sysinit.target": "[Unit]\nWants=systemd-journald.service\n",
    "etc/systemd/system/basic.target": "[Unit]\nRequires=sysinit.target\n",
    "etc/systemd/system/multi-user.target": "[Unit]\nRequires=basic.target\nAllowIsolate=yes\n",
}
HOST_UNITS = ("systemd-journald.service", "systemd-journald.socket")


class Machine:
    """`prefix` is the directory that becomes `/usr/local`. Entering the context boots the machine."""

    def __init__(self, root):
        self.root, self.prefix = root, root / "local"
        self.prefix.mkdir(parents=True)
        for path, text in FILES.items():
            self.write(path, text)
        for unit in HOST_UNITS:
            (root / "etc/systemd/system" / unit).symlink_to(f"/usr/lib/systemd/system/{unit}")

    def write(self, path, text):
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        (self.root / path).write_text(text)

    def __enter__(self):
        paths.need("systemctl")
        if os.geteuid() != 0:
            raise paths.MissingDependency("running systemd in new namespaces requires root")
        mounts = subprocess.check_output(["findmnt", "-n", "-t", "cgroup2", "-o", "TARGET"], text=True)
        self.cgroup = os.path.join(mounts.split()[0], f"ottla-test-{os.getpid()}")
        os.mkdir(self.cgroup)
        script = os.path.join(os.path.dirname(__file__), "boot.sh")
        self.process = subprocess.Popen(["sh", script, self.root, self.cgroup], stdin=subprocess.DEVNULL)
        if cluster.wait(self._is_running, 60) is None:
            self.__exit__()
            raise TimeoutError("systemd did not boot")
        return self

    def _is_running(self):
        # Before the socket exists, the first process may still have the host's root and the host's systemd.
        has_booted = os.path.exists(f"/proc/{self._init()}/root/run/systemd/private")
        has_own_root = os.path.samefile(f"/proc/{self._init()}/root", self.root)
        return has_booted and has_own_root and self.run("systemctl is-system-running").stdout == "running\n"

    def _init(self):
        """Returns the host's ID of the machine's first process. Raises `ValueError` if there is none."""
        return int(subprocess.run(["pgrep", "--parent", str(self.process.pid)], capture_output=True).stdout)

    def __exit__(self, *_):
        # `unshare` then kills the first process, and the kernel all others in its namespace.
        self.process.send_signal(signal.SIGKILL)
        self.process.wait()
        assert cluster.wait(self._remove_cgroups, 60) is not None, f"cannot remove {self.cgroup}"

    def _remove_cgroups(self):
        for directory, _, _ in os.walk(self.cgroup, topdown=False):
            os.rmdir(directory)
        return True

    def spawn(self, script):
        """Starts a shell script as root. Standard error is part of its output."""
        command = ["nsenter", "--all", f"--target={self._init()}", "sh", "-ec", script]
        streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        environment = {"PATH": "/usr/local/bin:/usr/bin:/usr/sbin"}
        return subprocess.Popen(command, env=environment, text=True, **streams)

    def run(self, script):
        """Runs a shell script as root, and returns the completed process."""
        process = self.spawn(script)
        output, _ = process.communicate(timeout=180)
        return subprocess.CompletedProcess(script, process.returncode, output)

    def output(self, script):
        """Returns the output of a script that must succeed."""
        done = self.run(script)
        assert done.returncode == 0, f"{script}\n{done.stdout}\n{self.run('journalctl -n 40').stdout}"
        return done.stdout.strip()
