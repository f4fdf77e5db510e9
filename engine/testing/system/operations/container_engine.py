"""Starts Debian's Docker or Podman for one scenario. It needs root.

The scenario runs in network, mount and PID namespaces of its own, so the engine reaches no other
host, and its processes and mounts end with the scenario.
"""

import contextlib
import json
import os
import subprocess
import sys
from pathlib import Path

from nodes import until

MARKER = "WEIR_ENGINE_NAMESPACES"
SET_UP = "ip link set lo up && ip address add 127.0.0.2/8 dev lo && mount -t tmpfs none /run"
# Podman's default limits can exceed those of the machine.
PODMAN_CONFIGURATION = """
[containers]
default_ulimits = ["nofile=4096:4096", "nproc=4096:4096"]
cgroups = "no-conmon"
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "none"
lock_type = "file"
[network]
network_backend = "netavark"
network_config_dir = "{top}/networks"
"""


def enter_namespaces():
    """Executes this script again in its namespaces, unless it is there."""
    if MARKER not in os.environ:
        line = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
        # The shell stays as PID 1, which reaps the processes that the engine abandons.
        line += ["sh", "-c", f'{SET_UP} && "$@"; exit $?', "sh", sys.executable, "-B", *sys.argv]
        os.execvpe(line[0], line, os.environ | {MARKER: "1"})


class Engine:
    """`name` is docker or podman. Leaving the context removes every container."""

    def __init__(self, name, top):
        self.name, self.top, self.daemon = name, top / name, None
        self.cgroup = f"weir-test-{top.name}"
        self.line, self.run_options = [name], []

    def __enter__(self):
        assert MARKER in os.environ, "an engine runs only in namespaces of its own"
        self.top.mkdir()
        for directory in ["/etc/docker", "/var/lib/containers"]:
            if Path(directory).is_dir():
                subprocess.run(["mount", "-t", "tmpfs", "none", directory], check=True)
        self.start_docker() if self.name == "docker" else self.configure_podman()
        return self

    def start_docker(self):
        host = "unix:///run/docker.sock"
        settings = {"data-root": str(self.top), "hosts": [host], "storage-driver": "overlay2"}
        # A relative parent keeps the containers below the cgroup of this process.
        settings |= {"dns": ["127.0.0.1"], "cgroup-parent": self.cgroup}
        settings |= {"exec-opts": ["native.cgroupdriver=cgroupfs"], "log-level": "warn"}
        Path("/run/daemon.json").write_text(json.dumps(settings))
        os.environ.update(DOCKER_HOST=host, DOCKER_CONFIG="/run/docker-client")
        with (log := self.top / "log").open("wb") as file:
            line = ["dockerd", "--config-file", "/run/daemon.json"]
            self.daemon = subprocess.Popen(line, stdout=file, stderr=file)

        def responds():
            assert self.daemon.poll() is None, log.read_text()
            return Path("/run/docker.sock").exists() and self.run("version").returncode == 0

        until("Docker responds", responds)

    def configure_podman(self):
        (file := self.top / "containers.conf").write_text(PODMAN_CONFIGURATION.format(top=self.top))
        os.environ["CONTAINERS_CONF"] = str(file)
        self.line += ["--root", str(self.top / "root"), "--runroot", "/run/podman-root"]
        self.run_options = ["--cgroup-parent", self.cgroup]

    def __exit__(self, *_):
        if containers := self("ps", "--all", "--quiet").split():
            self.run("kill", *containers)
            self.run("rm", "--force", *containers)
        if self.daemon:
            self.daemon.terminate()
            self.daemon.wait(60)
        else:
            subprocess.run(["umount", self.top / "root/overlay"], capture_output=True, check=False)
        for line in Path("/proc/self/cgroup").read_text().splitlines():
            _, controller, own = line.split(":", 2)
            hierarchy = Path("/sys/fs/cgroup", controller.removeprefix("name="))
            for top in [hierarchy, Path("/sys/fs/cgroup/unified")]:
                with contextlib.suppress(OSError):
                    (top / own.lstrip("/") / self.cgroup).rmdir()

    def run(self, *args, input=None, timeout=120):
        """Runs a command of the engine. Returns a CompletedProcess with text."""
        return subprocess.run(
            [*self.line, *map(str, args)],
            input=input or "",
            capture_output=True,
            text=True,
            errors="replace",
            timeout=timeout,
            check=False,
        )

    def __call__(self, *args):
        """Returns the output of a command that must succeed."""
        done = self.run(*args)
        assert done.returncode == 0, f"{self.name} {args}:\n{done.stderr}"
        return done.stdout

    def inspect(self, name):
        return json.loads(self("inspect", name))[0]
