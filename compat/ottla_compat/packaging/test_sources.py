"""Properties of the source tree: the licenses of the dependencies, and the rejection of other platforms."""

import os
import subprocess

import pytest

from ottla_compat.lib import conda, paths

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]


def check_licenses(directory):
    """Runs cargo-deny with the project's rules. The check of advisories is left out: it needs a download."""
    program = os.path.join(conda.install("cargo-deny=0.19.0"), "cargo-deny")
    check = ["check", "--config", os.path.join(paths.ROOT, "deny.toml"), "licenses", "sources"]
    command = [program, "--manifest-path", os.path.join(directory, "Cargo.toml"), "--workspace", *check]
    # The working directory selects the toolchain.
    return subprocess.run(command, cwd=paths.ROOT, capture_output=True, text=True)


@pytest.mark.compat
def test_all_dependencies_have_permitted_licenses():
    done = check_licenses(paths.ROOT)
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("license", ["MIT", "GPL-3.0-only", "MIT AND SSPL-1.0", "MPL-2.0", None])
def test_dependency_is_rejected_unless_its_license_is_permitted(license, tmp_path):
    manifests = {
        "program": 'license = "MIT"\n[dependencies]\nplanted = { path = "../planted" }',
        "planted": f'license = "{license}"' if license else "",
    }
    for name, rest in manifests.items():
        (tmp_path / name / "src").mkdir(parents=True)
        (tmp_path / name / "src" / "lib.rs").touch()
        (tmp_path / name / "Cargo.toml").write_text(f'[package]\nname = "{name}"\nversion = "1.0.0"\n{rest}')
    done = check_licenses(tmp_path / "program")
    expected = (True, "licenses ok") if license == "MIT" else (False, "licenses FAILED")
    assert (done.returncode == 0, done.stdout.split(",")[0]) == expected, done.stderr


def test_build_script_rejects_unsupported_targets(tmp_path):
    def rustc(*arguments):
        return subprocess.check_output([paths.need("rustc"), *arguments], cwd=paths.ROOT, text=True)

    def is_rejected(target):
        pairs = (line.partition("=") for line in rustc("--print=cfg", f"--target={target}").splitlines())
        environment = {f"CARGO_CFG_{name.upper()}": value.strip('"') for name, _, value in pairs}
        return "cargo::error=" in subprocess.check_output([tmp_path / "build"], env=environment, text=True)

    rustc("--edition=2024", "crates/server/build.rs", "-o", tmp_path / "build")
    expected = {
        "x86_64-unknown-linux-gnu": False,
        "aarch64-unknown-linux-gnu": False,
        "armv7-unknown-linux-gnueabihf": True,
        "aarch64-apple-darwin": True,
        "x86_64-pc-windows-msvc": True,
    }
    assert {target: is_rejected(target) for target in expected} == expected
