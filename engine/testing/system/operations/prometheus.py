"""A real Prometheus on loopback, with the shipped configuration and rules on a faster clock."""

import json
import math
import re
import shutil
import signal
import subprocess
import urllib.error
import urllib.parse
import urllib.request

import yaml
from nodes import TOP, free_port, until

CONFIG = TOP / "deploy/prometheus/prometheus.yml"
RULES = TOP / "deploy/prometheus/weir-alerts.yml"
DASHBOARD = TOP / "deploy/grafana/weir.json"
# Only time spans differ from the shipped rules.
SHORTER_SPANS = {
    r"for: \d+m": "for: 2s",
    r"\[5m\]": "[8s]",
    r"\[1h\]": "[12s]",
    r"start_time_seconds < 3600": "start_time_seconds < 12",
    r"4 \* 3600": "48",
    r"lag_seconds > 300": "lag_seconds > 8",
}
QUIET_EVALUATIONS = 5
# A proxy in the environment must not receive requests for loopback.
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def faster_rules():
    text = RULES.read_text()
    for span, shorter in SHORTER_SPANS.items():
        text, count = re.subn(span, shorter, text)
        assert count, f"no rule contains {span}"
    return text


class Prometheus:
    """`clusters` maps each job label to its nodes. Leaving the context stops the server."""

    def __init__(self, site, clusters):
        self.top, self.address = site.top, f"127.0.0.1:{free_port()}"
        self.process, self.clusters = None, clusters

    def __enter__(self):
        (self.top / RULES.name).write_text(faster_rules())
        self.configure(self.clusters)
        line = ["setpriv", "--pdeathsig", "KILL", "prometheus"]
        line += [f"--config.file={self.top / CONFIG.name}", f"--web.listen-address={self.address}"]
        line += [f"--storage.tsdb.path={self.top / 'tsdb'}", "--log.level=error"]
        self.process = subprocess.Popen(line)
        until("Prometheus is ready", self.is_ready)
        return self

    def __exit__(self, failure, *_):
        try:
            if failure:
                print("--- alerts", *self.alerts(), sep="\n")
        finally:
            self.process.kill()
            self.process.wait()

    def configure(self, clusters):
        self.clusters, config = clusters, yaml.safe_load(CONFIG.read_text())
        config["global"] = {"scrape_interval": "1s", "evaluation_interval": "1s"}
        for scrape in config["scrape_configs"]:
            scrape.pop("scrape_interval", None)
            scrape["static_configs"] = [
                {"targets": [node.metrics for node in nodes], "labels": {"job": job}}
                for job, nodes in clusters.items()
            ]
        (self.top / CONFIG.name).write_text(yaml.safe_dump(config))
        if self.process:
            self.process.send_signal(signal.SIGHUP)

    def get(self, route, **parameters):
        url = f"http://{self.address}/api/v1/{route}?{urllib.parse.urlencode(parameters)}"
        with HTTP.open(url, timeout=60) as response:
            return json.load(response)["data"]

    def is_ready(self):
        assert self.process.poll() is None, "Prometheus has exited"
        try:
            return self.get("rules")["groups"]
        except (urllib.error.URLError, ConnectionError):
            return False

    def values(self, query):
        """The results of an instant query, without NaN, which Grafana shows as no data."""
        values = (float(row["value"][1]) for row in self.get("query", query=query)["result"])
        return [value for value in values if not math.isnan(value)]

    def alerts(self):
        """Pending and firing alerts, except true ones about the test machine's own disk."""
        disk = shutil.disk_usage(self.top)
        is_low = disk.free / disk.total < 0.16

        def is_about_host(labels):
            return labels["alertname"].startswith("WeirDisk") and "/data-" in labels["dir"]

        alerts = self.get("alerts")["alerts"]
        return [alert for alert in alerts if not (is_low and is_about_host(alert["labels"]))]

    def firing(self, name, **labels):
        wanted = (labels | {"alertname": name}).items()
        firing = (alert for alert in self.alerts() if alert["state"] == "firing")
        return [alert for alert in firing if wanted <= alert["labels"].items()]

    def fires(self, name, **labels):
        """Waits for exactly one such alert, so that a duplicate fails, and returns its value."""

        def only():
            alerts = self.firing(name, **labels)
            return len(alerts) == 1 and alerts[0]

        alert = until(f"{name} fires once with {labels}", only)
        summary = alert["annotations"]["summary"]
        assert not re.search(r"<no value>|error expanding|  | \.", summary), summary
        print(f"        {name}: {summary}")
        return float(alert["value"])

    def quiet(self):
        """Waits for consecutive evaluations in which all pages are scraped and no alert is active.

        An alert also disappears when its node is not scraped, which must not count as clearing.
        """
        pages, evaluations = 2 * sum(map(len, self.clusters.values())), set()

        def is_quiet():
            groups = self.get("rules")["groups"]
            errors = [rule.get("lastError") for group in groups for rule in group["rules"]]
            assert not any(errors), errors
            if self.alerts() or self.values("up") != [1] * pages:
                evaluations.clear()
            evaluations.add(min(group["lastEvaluation"] for group in groups))
            return len(evaluations) > QUIET_EVALUATIONS

        until("every node is scraped and no alert is pending or firing", is_quiet)

    def dashboard_has_data(self, job):
        dashboard = json.loads(DASHBOARD.read_text())
        variables = {variable["name"]: variable for variable in dashboard["templating"]["list"]}
        metric, label = re.findall(r"\w+", variables["job"]["query"])[1:]
        assert set(self.get(f"label/{label}/values", **{"match[]": metric})) == set(self.clusters)
        queries = [row["expr"] for panel in dashboard["panels"] for row in panel.get("targets", [])]
        empty = {query.replace("$job", job).replace("$__rate_interval", "1m") for query in queries}

        def all_have_data():
            empty.difference_update([query for query in empty if self.values(query)])
            return not empty

        try:
            until("every dashboard query returns data", all_have_data)
        finally:
            print(f"        {len(queries)} dashboard queries, without data: {sorted(empty)}")
