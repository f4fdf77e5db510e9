"""A bridge network of the engine, in which a name keeps its address."""

import itertools
import subprocess

SUBNET = "10.89.0"
# The address at which containers reach the programs of the scenario.
GATEWAY = f"{SUBNET}.1"
SERIAL = itertools.count()


class Network:
    """Leaving the context removes the containers, and prints their logs after a failure."""

    def __init__(self, image):
        self.engine, self.name = image.engine, f"network{next(SERIAL)}"
        # The programs of the scenario resolve the names of containers from this file.
        self.hosts = image.scratch / f"{self.name}-hosts"
        self.hosts.write_text("127.0.0.1 localhost\n")
        self.containers, self.addresses = [], {}

    def __enter__(self):
        self.engine("network", "create", "--subnet", f"{SUBNET}.0/24", self.name)
        return self

    def __exit__(self, failure, *_):
        for container in self.containers:
            if failure:
                tail = container.logs().splitlines()[-25:]
                print(f"--- container {container.name}", *(line[:400] for line in tail), sep="\n")
            container.remove()
        self.engine("network", "rm", self.name)

    def attach(self, name):
        """Returns the address of this name."""
        if name not in self.addresses:
            self.addresses[name] = f"{SUBNET}.{len(self.addresses) + 2}"
            with self.hosts.open("a") as hosts:
                hosts.write(f"{self.addresses[name]} {name}\n")
        return self.addresses[name]

    def run(self, argv, input=None, timeout=120):
        return run_with_hosts(self.hosts, argv, input, timeout)


def run_with_hosts(hosts, argv, input=None, timeout=120):
    """Runs a program of this machine with a hosts file. Returns a CompletedProcess with text."""
    script = 'mount --bind "$1" /etc/hosts && shift && exec "$@"'
    line = ["unshare", "--mount", "sh", "-c", script, "sh", hosts, *argv]
    return subprocess.run(
        line, input=input or "", capture_output=True, text=True, timeout=timeout, check=False
    )
