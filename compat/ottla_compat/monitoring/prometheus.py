"""A Prometheus server that scrapes Ottla nodes and evaluates the alert rules of `deploy/`."""

import json
import os
import pathlib
import re
import subprocess
import urllib.error
import urllib.parse
import urllib.request

from ottla_compat.lib import broker, paths

DEPLOY = pathlib.Path(paths.COMPAT).parent / "deploy"
RULES = DEPLOY / "prometheus" / "alerts.yml"
JOB = "ottla"


class Prometheus:
    """One server process. The rules are the real ones, except that every `for` is one second."""

    def __init__(self, directory, targets):
        self.directory = pathlib.Path(directory)
        self.address = f"127.0.0.1:{broker.free_port()}"
        self.directory.mkdir()
        (self.directory / "alerts.yml").write_text(re.sub(r"(?m)^( +for:) \w+$", r"\1 1s", RULES.read_text()))
        # JSON is valid YAML.
        config = {
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": ["alerts.yml"],
            "scrape_configs": [{"job_name": JOB, "static_configs": [{"targets": targets}]}],
        }
        (self.directory / "prometheus.yml").write_text(json.dumps(config))

    def __enter__(self):
        command = [
            paths.need("prometheus"),
            f"--config.file={self.directory / 'prometheus.yml'}",
            f"--storage.tsdb.path={self.directory / 'data'}",
            f"--web.listen-address={self.address}",
        ]
        with open(self.directory / "output.log", "wb") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def api(self, path, **parameters):
        """Returns the data of an API call. Raises `OSError` while the server starts."""
        url = f"http://{self.address}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"
        try:
            with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=30) as reply:
                return json.load(reply)["data"]
        except urllib.error.HTTPError as error:
            assert error.code == 503, f"{path} {parameters}: {error.read().decode()}"
            raise

    def query(self, expression):
        """Returns `(labels, value)` for each series of an instant query."""
        result = self.api("query", query=expression)["result"]
        return [(series["metric"], float(series["value"][1])) for series in result]

    def values(self, expression):
        return [value for _, value in self.query(expression)]

    def firing(self):
        """Returns the names of the firing alerts."""
        return {labels["alertname"] for labels, _ in self.query('ALERTS{alertstate="firing"}')}


def promtool(*arguments):
    """Runs promtool, which must succeed."""
    command = [paths.need("promtool"), *map(os.fspath, arguments)]
    done = subprocess.run(command, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
