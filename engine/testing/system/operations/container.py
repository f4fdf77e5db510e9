"""Runs an OCI archive as a container engine does, on a machine that has none. It needs root.

A container has its own mount, PID, network, IPC, UTS and cgroup namespaces, a user without
capabilities, a seccomp filter that denies io_uring, and a memory limit.
"""

import contextlib
import hashlib
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tarfile
import tempfile
import time
from pathlib import Path

from container_network import Network

__all__ = ["Container", "Image", "Network"]
INIT = Path(__file__).with_name("container_init.py")
MIB = 1 << 20


def create_cgroup(name, memory):
    """Creates a cgroup with a memory limit below this process's own, where that is possible."""
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controller, own = line.split(":", 2)
        file = {"memory": "memory.limit_in_bytes", "": "memory.max"}.get(controller)
        group = Path("/sys/fs/cgroup", controller, own.lstrip("/"), name)
        if file and (group.parent / "cgroup.procs").exists():
            with contextlib.suppress(OSError):
                group.mkdir()
                if (group / file).exists():
                    (group / file).write_text(str(memory))
                    return str(group)
                group.rmdir()
    print("    skipped: the memory limit, because no cgroup can be created here")
    return None


class Image:
    """An unpacked archive. `config` is its OCI configuration, and `root` its file system."""

    def __init__(self, oci_archive_path, scratch_dir):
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

    def run(self, network, name, env=None, command=None, **options):
        """Starts a container. `Container` describes the options."""
        return Container(self, network, name, env, command, **options).start()

    def identity(self, user):
        """Returns the user ID, the group ID and the home of `UID` or `UID:GID`."""
        uid, _, gid = str(user).partition(":")
        rows = [line.split(":") for line in (self.root / "etc/passwd").read_text().splitlines()]
        known = next((row for row in rows if uid in (row[0], row[2])), ["", "", uid, 0, "", "/"])
        return int(known[2]), int(gid or known[3]), known[5]

    def create_volume(self, path, directory):
        """A new volume gets the content, owner and mode that the image has at its path."""
        Path(directory).parent.mkdir(parents=True, exist_ok=True)
        if (content := self.root / path.lstrip("/")).is_dir():
            subprocess.run(["cp", "-a", content, directory], check=True)
        else:
            Path(directory).mkdir()


class Container:
    """A container that can be started again after it has stopped.

    `volumes` maps a path, with `:ro` if it is read-only, to a file or directory of this machine.
    One that exists is a bind mount, and one that does not is created like a named volume.
    `ports` maps ports on localhost of the network to ports of the container. `tmpfs` lists paths.
    `user` is `UID` or `UID:GID`, `groups` are supplementary groups, and `memory` is in bytes.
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
        user=1000,
        groups=(),
        aliases=(),
        memory=512 * MIB,
        hostname=None,
        ports=None,
        tmpfs=(),
    ):
        self.image, self.network, self.name, self.process = image, network, name, None
        self.top = Path(tempfile.mkdtemp(prefix="weir-test-", dir=image.scratch))
        self.root, self.log, self.log_start = self.top / "root", self.top / "log", 0
        subprocess.run(["cp", "-a", "--reflink=auto", image.root, self.root], check=True)
        (self.root / ".dockerenv").touch()
        self.log.touch()
        hostname = hostname or name
        self.namespace, self.ip = network.attach(name, [hostname, *aliases])
        for outer, inner in (ports or {}).items():
            network.publish(outer, (self.ip, inner))
        uid, gid, home = image.identity(user)
        variables = dict(text.split("=", 1) for text in image.config["Env"])
        variables |= {"HOME": home, "HOSTNAME": hostname} | (env or {})
        self.spec = {
            "root": str(self.root),
            "hostname": hostname,
            "network": self.namespace.pid,
            "mounts": self.mounts(volumes or {}, tmpfs),
            "tmpfs": list(tmpfs),
            "read_only": read_only,
            "user": [uid, gid, [gid, *groups]],
            "directory": image.config["WorkingDir"],
            "env": {key: str(value) for key, value in variables.items()},
            "argv": list(command or image.config["Cmd"]),
            "cgroup": memory and create_cgroup(self.top.name, memory),
        }
        network.containers.append(self)

    def mounts(self, volumes, tmpfs):
        declared = [path for path in self.image.config.get("Volumes", {}) if path not in tmpfs]
        mounts = {path: (self.top / f"volume-{n}", False) for n, path in enumerate(declared)}
        mounts["/etc/hosts"] = self.network.hosts, True
        mounts["/etc/resolv.conf"] = self.network.resolver, True
        for path, source in volumes.items():
            mounts[path.removesuffix(":ro").rstrip("/")] = source, path.endswith(":ro")
        for path, (source, _) in mounts.items():
            if not Path(source).exists():
                self.image.create_volume(path, source)
        return [(path, str(source), read_only) for path, (source, read_only) in mounts.items()]

    def spawn(self, spec, **streams):
        """Returns the runtime's process, the PID that it started, and its lifeline."""
        (lifeline, held), (reported, report) = os.pipe(), os.pipe()
        with tempfile.NamedTemporaryFile("w", dir=self.top) as file, open(reported) as pid:
            json.dump(spec | {"lifeline": lifeline, "report": report}, file)
            file.flush()
            line = [sys.executable, "-BIS", INIT, file.name]
            process = subprocess.Popen(line, pass_fds=[lifeline, report], **streams)
            os.close(lifeline)
            os.close(report)
            return process, int(pid.read()), os.fdopen(held, "w")

    def start(self):
        """Returns once the command runs. `started` is that moment on the monotonic clock."""
        assert not self.is_running()
        self.log_start = self.log.stat().st_size
        os.chown(self.log, self.spec["user"][0], -1)
        with self.log.open("ab") as log:
            streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
            self.process, self.pid, self.lifeline = self.spawn(self.spec, **streams)
        self.started = time.monotonic()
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
        spec = self.spec | {"join": self.pid, "argv": argv, "env": self.spec["env"] | (env or {})}
        pipes = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)
        process, _, lifeline = self.spawn(spec, text=True, errors="replace", **pipes)
        with lifeline:
            stdout, stderr = process.communicate(input, timeout)
        return subprocess.CompletedProcess(argv, process.returncode, stdout, stderr)

    def is_healthy(self):
        """Runs the image's HEALTHCHECK once."""
        kind, *argv = self.image.config["Healthcheck"]["Test"]
        return self.exec(argv if kind == "CMD" else ["/bin/sh", "-c", *argv]).returncode == 0

    def copy_in(self, path, text, mode=0o644):
        """Creates a file that root owns in the root file system, as `docker cp` does."""
        target, whole = self.root / path.lstrip("/"), self.top / "copied"
        target.parent.mkdir(parents=True, exist_ok=True)
        whole.write_bytes(text if isinstance(text, bytes) else text.encode())
        whole.chmod(mode)
        whole.rename(target)

    def run_in_network(self, argv, input=None, timeout=120):
        """Runs a program of this machine in the container's network namespace."""
        return self.network.run(argv, input, timeout, self.namespace)

    def wait(self, timeout=120):
        """Returns the exit code, which is 128 + N after signal N."""
        code = self.process.wait(timeout)
        self.lifeline.close()
        return code

    def stop(self, timeout=90):
        """Sends SIGTERM to PID 1 and returns the exit code."""
        if self.is_running():
            os.kill(self.pid, signal.SIGTERM)
        return self.wait(timeout)

    def kill(self):
        self.lifeline.close()
        return self.wait()

    def remove(self):
        if self.process is not None:
            self.kill()
        for _ in range(100 if self.spec["cgroup"] else 0):
            with contextlib.suppress(OSError):
                Path(self.spec["cgroup"]).rmdir()
            if not Path(self.spec["cgroup"]).exists():
                break
            time.sleep(0.05)
        shutil.rmtree(self.top, ignore_errors=True)
