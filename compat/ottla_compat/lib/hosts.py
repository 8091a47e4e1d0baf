"""Linux hosts for tests: each boots its own systemd, and has its own address, host name and file system.

A host's root is an overlay on this machine's, and its changes stay in memory. It starts only the journal and
the units that a test enables. The hosts share a bridge in a private network namespace. Requires root.
"""

import os
import shlex
import signal
import subprocess
import tempfile
import time

from ottla_compat.lib import paths

USER = "alice"
_TIMEOUT_S = 60

# Runs once for each host, in its new root. The machine's own services and mounts must not start there.
_INSTALL = f"""
rm -rf /etc/systemd/system/* /usr/local/bin/* /etc/ottla /var/lib/ottla /var/lib/ottla-tables /var/log/journal
rm -rf /lib/systemd/system/*.wants /lib/systemd/system-generators /etc/fstab /etc/hosts /etc/resolv.conf
mkdir /etc/systemd/system/sysinit.target.wants
ln -s /lib/systemd/system/systemd-journald.service /etc/systemd/system/sysinit.target.wants/
ln -s /dev/null /etc/systemd/system/systemd-journald-audit.socket
printf '[Journal]\\nReadKMsg=no\\n' > /etc/systemd/journald.conf
tr -d - <<< "$2" > /etc/machine-id
echo "$1" > /etc/hostname
printf '127.0.0.1 localhost\\n127.0.1.1 %s\\n' "$1" > /etc/hosts
id {USER} || useradd --create-home --no-log-init {USER}
echo '{USER} ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/{USER}
"""

# Runs as the first process of the host's namespaces. Kernel settings are shared, so they are read-only.
_BOOT = """
cd "$1"
mount --bind . . && cd "$1"
mount -t proc proc proc
mount --bind -o ro proc/sys proc/sys
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
for directory in dev run tmp; do mount -t tmpfs tmpfs $directory; done
chmod 755 dev run
for device in null zero full random urandom tty; do cp -a /dev/$device dev/; done
mkdir dev/pts
mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
pivot_root . mnt
umount --lazy /mnt
exec env -i container=ottla-compat /lib/systemd/systemd --unit=multi-user.target
"""


class Network:
    """The bridge and the disks of a set of hosts. Everything is removed when the `with` block ends."""

    def __init__(self):
        for program in ("ip", "sudo", "systemctl"):
            paths.need(program)
        self.hosts = {}
        self.directory = tempfile.mkdtemp(prefix="ottla-hosts-")
        # This process only holds the namespaces. It ends when its input is closed.
        self._holder = subprocess.Popen(
            ["unshare", "--net", "--mount", "sh", "-c", "echo; exec cat"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        assert self._holder.stdout.readline(), "cannot create namespaces: run the test as root"
        self.enter = ["nsenter", f"--target={self._holder.pid}", "--net", "--mount"]
        with open("/proc/self/cgroup") as file:
            own = next(line[3:].strip() for line in file if line.startswith("0::"))
        self.cgroup = f"{self.directory}/cgroup{own}/{os.path.basename(self.directory)}"
        self.run(f"""
            mount -t tmpfs tmpfs {self.directory}
            mkdir {self.directory}/cgroup
            mount -t cgroup2 cgroup2 {self.directory}/cgroup
            mkdir -p {self.cgroup} /run/netns
            mount -t tmpfs tmpfs /run/netns
            ip link add bridge up type bridge
        """)

    def run(self, script):
        done = subprocess.run([*self.enter, "bash", "-ec", script], capture_output=True, text=True)
        assert done.returncode == 0, f"{script}: {done.stderr}"

    def add(self, name, address):
        """Creates and boots a host. Its address must be in the /24 network of the others."""
        self.hosts[name] = Host(self, name, address)
        self.hosts[name].boot()
        return self.hosts[name]

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for host in self.hosts.values():
            host.power_off()
        self.run(f"find {self.cgroup} -depth -type d -delete")
        self._holder.communicate()
        os.rmdir(self.directory)


class Host:
    """One host. `USER` can log in to it, and use sudo."""

    def __init__(self, network, name, address):
        self.network, self.name, self.address = network, name, address
        self.process, self.pid = None, None
        disk = f"{network.directory}/{name}"
        self.root = f"{disk}/root"
        network.run(f"""
            mkdir -p {disk}/{{root,changes,work}}
            mount -t overlay -o lowerdir=/,upperdir={disk}/changes,workdir={disk}/work overlay {self.root}
            chroot {self.root} bash -ec {shlex.quote(_INSTALL)} - {name} $(cat /proc/sys/kernel/random/uuid)
            ip netns add {name}
            ip link add {name} up master bridge type veth peer name eth0 netns {name}
            ip -n {name} address add {address}/24 dev eth0
            ip -n {name} link set lo up
        """)

    def boot(self):
        """Starts systemd, and returns once it accepts commands."""
        cgroup = f"{self.network.cgroup}/{self.name}"
        self.network.run(f"ip -n {self.name} link set eth0 up; mkdir -p {cgroup}")
        boot = ["setpriv", "--pdeathsig=KILL", "nsenter", f"--net=/run/netns/{self.name}"]
        boot += ["unshare", "--mount", "--uts", "--ipc", "--cgroup", "--pid", "--kill-child"]
        boot += ["bash", "-ec", _BOOT, "-", self.root]
        script = f"echo $$ > {cgroup}/cgroup.procs; exec {shlex.join(boot)}"
        command = [*self.network.enter, "sh", "-ec", script]
        self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)
        deadline = time.monotonic() + _TIMEOUT_S
        while not self._is_up():
            assert self.process.poll() is None, f"{self.name} failed to boot: {self.process.stderr.read()}"
            assert time.monotonic() < deadline, f"{self.name} did not boot in time"
            time.sleep(0.05)

    def _is_up(self):
        found = subprocess.run(["pgrep", "-xP", str(self.process.pid), "systemd"], capture_output=True)
        self.pid = int(found.stdout) if found.stdout else None
        return self.pid and self.run("systemctl is-active --quiet basic.target").returncode == 0

    def disconnect(self):
        self.network.run(f"ip -n {self.name} link set eth0 down")

    def power_off(self):
        """Disconnects the host and kills all its processes. Unsynced data survives, unlike on a real host."""
        if self.process:
            self.disconnect()
            if self.pid and self.process.poll() is None:
                os.kill(self.pid, signal.SIGKILL)
            else:
                self.process.kill()
            self.process.communicate()
            self.network.run(f"find {self.network.cgroup}/{self.name} -depth -type d -delete")
            self.process = None

    def path(self, path):
        """Returns the name under which this process reaches a file of the running host."""
        return f"/proc/{self.pid}/root{path}"

    def run(self, script):
        """Runs a script as root. Returns the completed process, with both streams in `stdout`."""
        command = ["nsenter", f"--target={self.pid}", "--all", "bash", "-ec", script]
        return subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)

    def login(self):
        """Returns the command line of a shell of `USER`, in the home directory."""
        user = ["setpriv", f"--reuid={USER}", f"--regid={USER}", "--init-groups", "--reset-env"]
        return ["nsenter", f"--target={self.pid}", "--all", *user, "env", f"--chdir=/home/{USER}", "bash"]
