"""Runs containers of an OCI archive on Docker or Podman."""

import hashlib
import json
import re
import subprocess
import tarfile
import tempfile
import time
from pathlib import Path

from container_network import Network
from nodes import until

__all__ = ["Container", "Image", "Network"]
MIB = 1 << 20


class Image:
    """An archive that `engine` has loaded. `config` is its OCI configuration, and `root` its file system."""

    def __init__(self, engine, oci_archive_path, scratch_dir):
        self.engine = engine
        self.archive = Path(oci_archive_path)
        self.scratch = Path(tempfile.mkdtemp(prefix="image-", dir=scratch_dir))
        self.root = self.scratch / "root"
        self.root.mkdir()
        with tarfile.open(self.archive) as archive:

            def blob(descriptor):
                digest = descriptor["digest"].removeprefix("sha256:")
                data = archive.extractfile(f"blobs/sha256/{digest}").read()
                assert (hashlib.sha256(data).hexdigest(), len(data)) == (digest, descriptor["size"])
                return data

            descriptor = json.load(archive.extractfile("index.json"))["manifests"][0]
            self.manifest = json.loads(blob(descriptor))
            self.config = json.loads(blob(self.manifest["config"]))["config"]
            for layer in self.manifest["layers"]:
                line = ["tar", "-xzpf", "-", "--numeric-owner", "-C", self.root]
                subprocess.run(line, input=blob(layer), check=True)
        self.name = "weir:" + descriptor["annotations"]["org.opencontainers.image.ref.name"]
        engine("load", "--input", self.archive)

    def run(self, network, name, env=None, command=None, **options):
        """Starts a container. `Container` describes the options."""
        return Container(self, network, name, env, command, **options).start()

    def create_volume(self, path, directory):
        """A new volume gets the content, owner and mode that the image has at its path."""
        Path(directory).parent.mkdir(parents=True, exist_ok=True)
        if (content := self.root / path.lstrip("/")).is_dir():
            subprocess.run(["cp", "-a", content, directory], check=True)
        else:
            Path(directory).mkdir()


class Container:
    """A container without capabilities, which can be started again after it has stopped.

    `volumes` maps a path, with `:ro` if it is read-only, to a file or directory of this machine.
    One that does not exist is created like a named volume. `ports` maps ports on localhost to ports
    of the container. `user` is `UID` or `UID:GID`, and `memory` is in bytes. Without `is_attached`,
    the container uses the host's network.
    """

    def __init__(
        self,
        image,
        network,
        name,
        env=None,
        command=None,
        *,
        volumes=None,
        read_only=True,
        user=None,
        memory=512 * MIB,
        ports=None,
        is_attached=True,
    ):
        self.engine, self.image, self.network, self.name = image.engine, image, network, name
        self.log, self.log_start = Path(tempfile.mkdtemp(dir=image.scratch)) / "log", 0
        self.log.touch()
        self.process, self.ip = None, network.attach(name)
        flags = ["--name", name, "--pull=never", "--cap-drop=ALL", *self.engine.run_options]
        flags += ["--health-interval=1h", "--hostname", name]
        flags += ["--network", network.name, "--ip", self.ip] if is_attached else ["--network=host"]
        flags += ["--read-only"] * read_only
        flags += [f"--user={user}"] * bool(user) + [f"--memory={memory}"] * bool(memory)
        flags += [f"--env={variable}={value}" for variable, value in (env or {}).items()]
        flags += [f"--publish=127.0.0.1:{outer}:{inner}" for outer, inner in (ports or {}).items()]
        for path, source in (volumes or {}).items():
            if not Path(source).exists():
                image.create_volume(path.removesuffix(":ro"), source)
            flags.append(f"--volume={source}:{path}")
        self.engine("create", *flags, image.name, *(command or []))
        network.containers.append(self)

    def start(self):
        """Returns once the command runs or has ended. `started` is on the monotonic clock."""
        assert not self.is_running()
        self.log_start, self.started = self.log.stat().st_size, time.monotonic()
        with self.log.open("ab") as log:
            line = [*self.engine.line, "start", "--attach", self.name]
            self.process = subprocess.Popen(line, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

        def has_started():
            self.pid = self.engine.inspect(self.name)["State"]["Pid"]
            return self.pid or not self.is_running()

        until(f"{self.name} starts", has_started)
        return self

    def is_running(self):
        return self.process is not None and self.process.poll() is None

    def logs(self):
        """Returns the standard output and error since the last start."""
        return self.log.read_bytes()[self.log_start :].decode(errors="replace")

    def wait_for_log(self, regex, timeout=90):
        deadline = time.monotonic() + timeout
        while True:
            was_running = self.is_running()
            if match := re.search(regex, self.logs(), re.MULTILINE):
                return match
            assert was_running, f"{self.name} exited with {self.wait()} before it logged {regex}"
            assert time.monotonic() < deadline, f"{self.name} did not log {regex}"
            time.sleep(0.005)

    def exec(self, argv, input=None, env=None, timeout=120):
        """Runs a command of the image in the container. Returns a CompletedProcess with text."""
        assert self.is_running(), f"{self.name} has exited"
        flags = ["--interactive", *(f"--env={name}={value}" for name, value in (env or {}).items())]
        return self.engine.run("exec", *flags, self.name, *argv, input=input, timeout=timeout)

    def is_healthy(self):
        """Runs the image's HEALTHCHECK once."""
        return self.exec(self.image.config["Healthcheck"]["Test"][1:]).returncode == 0

    def wait(self, timeout=120):
        """Returns the exit code, which is 128 + N after signal N."""
        return self.process.wait(timeout)

    def stop(self, timeout=90):
        """Sends SIGTERM to PID 1 and returns the exit code."""
        self.engine.run("kill", "--signal=TERM", self.name)
        return self.wait(timeout)

    def kill(self):
        self.engine.run("kill", self.name)
        return self.wait()

    def remove(self):
        if self.is_running():
            self.kill()
        self.engine("rm", "--force", "--volumes", self.name)
