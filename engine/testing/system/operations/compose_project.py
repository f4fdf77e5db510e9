"""Runs the Kafka services of a compose file with Docker Compose, and with Weir's image.

The image gets the tags that the file names. Services with other images, such as ZooKeeper, are left
out, because nothing can be pulled.
"""

import os
import re
import subprocess
from pathlib import Path

import yaml
from container_network import run_with_hosts
from nodes import until

KAFKA_IMAGE = re.compile(r"(docker\.io/)?(apache/kafka|confluentinc/cp-kafka|bitnami/kafka):")


class Project:
    """`jobs` are the services that end. Leaving the context prints the logs after a failure."""

    def __init__(self, file, image, scratch):
        self.directory, self.document = Path(file).parent, yaml.safe_load(Path(file).read_text())
        self.engine, self.hosts, self.services = image.engine, scratch / "hosts", {}
        for name, service in self.document["services"].items():
            if KAFKA_IMAGE.match(service["image"]):
                self.engine("tag", image.name, service["image"])
            elif not service["image"].startswith("${WEIR_IMAGE"):
                continue
            self.services[name] = service
        for service in self.services.values():
            needed = service.get("depends_on", [])
            kept = [name for name in needed if name in self.services]
            is_list = isinstance(needed, list)
            service["depends_on"] = kept if is_list else {name: needed[name] for name in kept}
        (pruned := scratch / "compose.yaml").write_text(
            yaml.safe_dump(self.document | {"services": self.services})
        )
        self.line = ["docker-compose", "--project-directory", self.directory, "--file", pruned]
        self.jobs = self.document.get("x-test", {}).get("jobs", [])
        self.nodes = [name for name in self.services if name not in self.jobs]

    def __enter__(self):
        return self

    def __exit__(self, failure, *_):
        if failure:
            print(self.run("logs", "--tail", "25").stdout)

    def run(self, *args):
        line = [*self.line, *args]
        # In the compose files, this variable names an image and not an archive.
        env = {name: value for name, value in os.environ.items() if name != "WEIR_IMAGE"}
        return subprocess.run(line, env=env, input="", capture_output=True, text=True, check=False)

    def __call__(self, *args):
        """Returns the output of a `docker compose` command that must succeed."""
        done = self.run(*args)
        assert done.returncode == 0, f"compose {args}: {done.stdout}{done.stderr}"
        return done.stdout

    def inspect(self, name):
        return self.engine.inspect(self("ps", "--all", "--quiet", name).strip())

    def logs(self, name):
        return self("logs", "--no-log-prefix", name)

    def wait(self, name):
        """Returns the exit code of a service."""
        until(f"{name} exits", lambda: self.inspect(name)["State"]["Status"] == "exited")
        return self.inspect(name)["State"]["ExitCode"]

    def up(self, with_jobs=True):
        """Returns once every node is healthy, and every job has succeeded."""
        self("up", "--pull", "never", "--wait", "--wait-timeout", "180", *self.nodes)
        for name in self.jobs * with_jobs:
            self("up", "--pull", "never", "--detach", name)
            assert self.wait(name) == 0, f"the job {name} failed"
        lines = ["127.0.0.1 localhost"]
        for name in self.nodes:
            found = self.inspect(name)
            (network,) = found["NetworkSettings"]["Networks"].values()
            names = [name, found["Config"]["Hostname"], found["Name"].lstrip("/")]
            lines.append(f"{network['IPAddress']} {' '.join(names)}")
        self.hosts.write_text("\n".join(lines) + "\n")

    def stop(self, *names):
        self("stop", "--timeout", "90", *names)
        for name in names:
            assert self.wait(name) == 0, f"{name} did not stop cleanly"

    def client(self, argv, input=None):
        """Runs a program of this machine, which resolves the names of the services."""
        return run_with_hosts(self.hosts, argv, input)
