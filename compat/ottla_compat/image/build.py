"""Builds the Dockerfile with buildah, from local base images and without a container engine."""

import json
import os
import platform
import shutil
import subprocess
import sys

from ottla_compat.lib import paths

# The binary under test needs the C library of this machine, so the base is the same Debian release.
RELEASE = platform.freedesktop_os_release().get("VERSION_CODENAME")
# Debian's slim images omit these too. Every build step copies the whole file system.
NOT_IN_BASE = ["var/cache/apt", "var/lib/apt/lists", "usr/share/doc", "usr/share/locale", "usr/share/man"]


class Image:
    """A built image: `root` is its file system, and `config` has `Entrypoint`, `Env`, `User` and so on."""

    def __init__(self, root, config):
        self.root, self.config = root, config


class Buildah:
    """buildah with its storage in `directory`. It starts with one image, `localhost/base`."""

    def __init__(self, directory):
        self.directory = directory
        container = self.run("from", "scratch")
        subprocess.run(["cp", "-a", f"{debian()}/.", self.run("mount", container)], check=True)
        path = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
        self.run("config", "--env", path, container)
        self.run("commit", "--rm", container, "localhost/base")

    def run(self, *arguments):
        """Runs a command of buildah, and returns its output."""
        command = [paths.need("buildah"), "--storage-driver=vfs", f"--root={self.directory}/storage"]
        command += [f"--runroot={self.directory}/run", *arguments]
        # Only Docker's format has a field for the health check.
        settings = {"BUILDAH_ISOLATION": "chroot", "BUILDAH_FORMAT": "docker", "TMPDIR": self.directory}
        done = subprocess.run(command, env=os.environ | settings, capture_output=True, text=True)
        assert done.returncode == 0, f"buildah {' '.join(arguments)}:\n{done.stdout}{done.stderr}"
        return done.stdout.strip()

    def from_binary(self, binary):
        """Builds the image around a stripped copy of `binary`."""
        context = os.path.join(self.directory, "binary")
        os.mkdir(context)
        subprocess.run([paths.need("strip"), "-o", os.path.join(context, "ottla"), binary], check=True)
        with open(os.path.join(context, "THIRD-PARTY-LICENSES"), "w") as file:
            subprocess.run(
                [paths.need("cargo"), "xtask", "licenses"], stdout=file, check=True, cwd=paths.ROOT
            )
        return self._build(f"--build-context=binary={context}")

    def from_source(self):
        """Builds the image through its build stage, with this machine's Rust toolchain and crates."""
        cargo = os.path.join(self.directory, "cargo")
        os.mkdir(cargo)
        _output(paths.need("cargo"), "vendor", "--quiet", "--locked", os.path.join(cargo, "vendor"))
        with open(os.path.join(cargo, "config.toml"), "w") as file:
            file.write('source.crates-io.replace-with = "local"\nsource.local.directory = "/cargo/vendor"\n')
        container = self.run("from", "localhost/base")
        install = "apt-get update && apt-get install --yes --no-install-recommends gcc libc6-dev make"
        self.run("run", container, "sh", "-c", install)
        self.run("config", "--env=PATH=/rust/bin:/usr/bin:/bin", "--env=CARGO_HOME=/cargo", container)
        self.run("commit", "--rm", container, "localhost/rust")
        return self._build(
            "--build-arg=BUILD_IMAGE=localhost/rust",
            f"--volume={_output('rustc', '--print=sysroot')}:/rust:ro",
            f"--volume={cargo}:/cargo",
        )

    def _build(self, *options):
        base = "--build-arg=BASE_IMAGE=localhost/base"
        self.run("build", "--pull-never", "--tag=localhost/ottla", base, *options, paths.ROOT)
        config = json.loads(self.run("inspect", "--type=image", "localhost/ottla"))["Docker"]["config"]
        return Image(self.run("mount", self.run("from", "localhost/ottla")), config)


def debian():
    """Returns the directory of a minimal Debian system, and installs it into the cache if necessary."""
    root = os.path.join(paths.CACHE, f"debian-{RELEASE}")
    with paths.cache_lock("debian"):
        if not os.path.exists(root):
            partial = f"{root}.partial"
            shutil.rmtree(partial, ignore_errors=True)
            # The namespace keeps the mounts of an interrupted installation out of the cache.
            command = ["unshare", "--mount", paths.need("debootstrap"), "--variant=minbase", RELEASE, partial]
            subprocess.run(command, check=True, stdout=subprocess.DEVNULL, stderr=sys.stderr)
            for name in NOT_IN_BASE:
                shutil.rmtree(os.path.join(partial, name))
                os.mkdir(os.path.join(partial, name))
            os.rename(partial, root)
    return root


def _output(*command):
    done = subprocess.run(command, cwd=paths.ROOT, check=True, stdout=subprocess.PIPE, text=True)
    return done.stdout.strip()
