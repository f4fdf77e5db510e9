"""Runs the Kafka services of a compose file with Weir's image, as `docker compose up` would.

Services with other images, such as ZooKeeper, are not started. An unknown key fails the test.
"""

import re
import shlex
from pathlib import Path

import yaml
from container import Container
from nodes import until

KAFKA_IMAGE = re.compile(r"(docker\.io/)?(apache/kafka|confluentinc/cp-kafka|bitnami/kafka|weir):")
APPLIED = {"image", "hostname", "container_name", "environment", "ports", "volumes", "user"}
APPLIED |= {"entrypoint", "command", "working_dir", "healthcheck", "depends_on", "read_only"}
# The runner drops all capabilities, and the tests stop and start containers themselves.
WITHOUT_EFFECT = {"cap_drop", "restart", "stop_grace_period"}


def load(file):
    """Reads a compose file as if no variable were set."""

    def substitute(match):
        return "$" if match[0] == "$$" else match[1]

    return yaml.safe_load(re.sub(r"\$\$|\$\{\w+:-([^}]*)\}", substitute, Path(file).read_text()))


def words(command):
    return shlex.split(command) if isinstance(command, str) else list(command)


class Project:
    """`nodes` are the containers that run a node, and `jobs` those with a command of their own."""

    def __init__(self, file, image, network, scratch):
        self.directory, self.document = Path(file).parent, load(file)
        self.image, self.network, self.scratch = image, network, scratch
        services = self.document["services"].items()
        self.services = {name: keys for name, keys in services if KAFKA_IMAGE.match(keys["image"])}
        self.nodes, self.jobs = {}, {}

    def mount(self, text):
        source, target = text.split(":", 1)
        if source.startswith("."):
            assert (self.directory / source).exists(), source
            return target, self.directory / source
        assert source in self.document["volumes"], source
        return target, self.scratch / "volumes" / source

    def create(self, name, service):
        assert not (unknown := set(service) - APPLIED - WITHOUT_EFFECT), unknown
        environment = service.get("environment", {})
        if isinstance(environment, list):
            environment = dict(text.split("=", 1) for text in environment)
        ports = [text.split(":")[-2:] for text in service.get("ports", [])]
        container = Container(
            self.image,
            self.network,
            name,
            environment,
            words(service.get("entrypoint", [])) + words(service.get("command", [])),
            volumes=dict(map(self.mount, service.get("volumes", []))),
            read_only=service.get("read_only", False),
            user=service.get("user", self.image.config["User"]),
            aliases=[service.get("container_name", name)],
            # An engine's default host name is the container's id, which other containers resolve.
            hostname=service.get("hostname", f"c0ffee{list(self.services).index(name):06}"),
            ports={int(outer): int(inner) for outer, inner in ports},
        )
        container.spec["directory"] = service.get("working_dir", container.spec["directory"])
        return container

    def start(self, name):
        """Starts a service after those that it depends on."""
        if name not in self.services or name in self.nodes | self.jobs:
            return
        service = self.services[name]
        needed = service.get("depends_on", {})
        for other in needed:
            self.start(other)
            if isinstance(needed, dict) and needed[other]["condition"] == "service_healthy":
                until(f"{other} is healthy", lambda other=other: self.is_healthy(other))
        kind = self.jobs if {"entrypoint", "command"} & set(service) else self.nodes
        kind[name] = self.create(name, service).start()

    def is_healthy(self, name):
        """Runs the service's health check, or else the image's."""
        test = self.services[name].get("healthcheck", {}).get("test")
        if test is None:
            return self.nodes[name].is_healthy()
        kind, *argv = ["CMD-SHELL", test] if isinstance(test, str) else test
        argv = argv if kind == "CMD" else ["/bin/sh", "-c", *argv]
        return self.nodes[name].exec(argv).returncode == 0

    def start_all(self):
        for name in self.services:
            self.start(name)

    def up(self):
        """Returns once every node is ready and healthy, and every job has succeeded."""
        self.start_all()
        for name, node in self.nodes.items():
            until(f"{name} is ready", node.is_healthy)
            until(f"{name} is healthy", lambda name=name: self.is_healthy(name))
        for name, job in self.jobs.items():
            assert job.wait() == 0, f"the job {name} failed"

    def down(self):
        """Discards the containers. Only named volumes remain."""
        for name, node in self.nodes.items():
            assert node.stop() == 0, f"{name} did not stop cleanly"
        self.nodes, self.jobs = {}, {}
