"""The Helm chart on a real control plane, with its pods as processes in network namespaces.

Run it as root with the interpreter of `clients.python()`: `python -m ottla_compat.helm.scenario DIRECTORY`.

Helm, the API server and the controllers of StatefulSets, jobs, endpoints and disruption budgets are real.
`nodes.py` stands in for the scheduler and the kubelets, and `services.py` for DNS and kube-proxy. The pods
run the binary under test, and not the image.
"""

import argparse
import glob
import os
import sys
import traceback

from ottla_compat.helm import control_plane, growing, programs, secured, value_sets
from ottla_compat.helm.certificates import Authority
from ottla_compat.helm.nodes import Nodes
from ottla_compat.helm.release import Release
from ottla_compat.lib import netns, paths
from ottla_compat.lib.checks import run_standalone

LOG_LINES_MAX = 25


def run(options, checks):
    programs.directory()
    netns.enter()
    os.umask(0o022)
    directory = options.directory
    authority = Authority(directory, "ca")
    scenarios = {"secured": lambda release: secured.Scenario(release, authority).run(options.full)}
    if options.full:
        scenarios["growing"] = lambda release: growing.run(release, authority, directory)
    try:
        with control_plane.start(directory, authority) as api:
            nodes = Nodes(api, directory)
            value_sets.validate(api, nodes, checks)
            for name, scenario in scenarios.items():
                release = Release(api, nodes, checks, name)
                with nodes.running(name):
                    scenario(release)
                    checks.expect_no_problem(f"{name}: no container failed", nodes.problems())
    except Exception as error:
        traceback.print_exc()
        checks.fail(str(error))
        for path in sorted(glob.glob(os.path.join(directory, "*-ottla-*.log"))):
            with open(path) as log:
                print(f"--- {path}\n{''.join(log.readlines()[-LOG_LINES_MAX:])}", file=sys.stderr)


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("directory", type=os.path.abspath, help="an empty directory for all files")
    parser.add_argument("--full", action="store_true", help="add the longer steps")
    return run_standalone(run, parser.parse_args())


if __name__ == "__main__":
    paths.main(main)
