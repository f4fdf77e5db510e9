"""Real Weir processes, and a site of them on loopback under the host names of the manual."""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

TOP = Path(__file__).resolve().parents[4]
WEIR = os.environ.get("WEIR", str(TOP / "target/debug/weir"))
LAST_RELEASE = "51cfc8cf"
# These settings only make a node small enough to run many on one machine.
SMALL = ["--weir.shards", "1", "--weir.tail.cache.bytes", "4194304"]
SMALL += ["--offsets.topic.num.partitions", "7", "--transaction.state.log.num.partitions", "5"]
RESERVATIONS = []


def free_port():
    """Reserves a port as the Rust tests do, by binding an abstract socket of its name."""
    for port in range(10_000 + os.getpid() % 100 * 40, 15_000):
        reservation = socket.socket(socket.AF_UNIX)
        try:
            reservation.bind(f"\0weir-test-port-{port}")
        except OSError:
            reservation.close()
            continue
        RESERVATIONS.append(reservation)
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port)) != 0:
                return port
    raise RuntimeError("no port is free")


def until(what, condition, seconds=90):
    deadline = time.monotonic() + seconds
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.2)
    return result


class Server:
    """A `weir serve` process that appends its output to a log file and can be started again."""

    def __init__(self, node_id: int, log: Path | str, command: Sequence[str] = ()) -> None:
        self.id, self.log, self.command = node_id, Path(log), command
        self.process, self.log_start = None, 0
        self.log.touch()

    def start(self, *more: str) -> Server:
        """The arguments `more` apply only to this start."""
        self.log_start = self.log.stat().st_size
        with self.log.open("ab") as log:
            # The kernel kills the node if this script dies.
            line = ["setpriv", "--pdeathsig", "KILL", *self.command, *more]
            self.process = subprocess.Popen(line, stdout=log, stderr=log)
        return self

    def output(self) -> str:
        """What the node has logged since its last start."""
        return self.log.read_bytes()[self.log_start :].decode(errors="replace")

    def ready(self) -> Server:
        def is_ready() -> bool:
            assert self.is_running(), f"node {self.id} has exited; see {self.log}"
            return "listening on" in self.output()

        until(f"node {self.id} listens", is_ready)
        return self

    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def signal(self, number: int) -> None:
        self.process.send_signal(number)

    def stop(self) -> None:
        self.signal(signal.SIGTERM)
        code = self.process.wait(90)
        assert code == 0, f"node {self.id} did not stop cleanly: {code}"

    def kill(self) -> None:
        if self.is_running():
            self.process.kill()
            self.process.wait()


class Node(Server):
    def __init__(self, node_id, top):
        super().__init__(node_id, top / f"node-{node_id}.log")
        self.data, self.args = top / f"data-{node_id}", []
        self.memory = Path("/dev/shm") / f"{top.name}-{node_id}"
        self.memory.mkdir()
        self.memory_setting = str(self.memory)
        self.program, self.launcher, self.extra = WEIR, [], []
        # The content of server.properties, once it differs from that of cluster setup.
        self.settings = None
        self.move()

    def move(self):
        self.address, self.controller = (f"127.0.0.1:{free_port()}" for _ in range(2))

    def bind(self, listeners):
        """Replaces the manual's listeners on every interface with this node's addresses."""
        listeners = listeners.replace("://:9092", f"://{self.address}")
        return listeners.replace("://:9093", f"://{self.controller}")

    def start(self, *args):
        self.args = list(args) or self.args
        self.command = [*self.launcher, self.program, "serve", *self.args, *SMALL, *self.extra]
        if "7b6f476" not in self.program:
            self.command += ["--weir.tail.shared", self.memory_setting]
        return super().start()

    def standalone(self):
        self.settings = {"log.dirs": str(self.data)}
        return self.start("--listen", self.address, "--log.dirs", str(self.data)).ready()

    def wipe(self):
        shutil.rmtree(self.data)


class Site:
    """The machines weir-1 to weir-4. Leaving the context prints their logs after a failure."""

    def __enter__(self):
        self.top = Path(tempfile.mkdtemp(prefix="weir-operations-"))
        self.nodes = {node_id: Node(node_id, self.top) for node_id in range(1, 5)}
        return self

    def __exit__(self, failure, *_):
        for node in self.nodes.values():
            node.kill()
            shutil.rmtree(node.memory, ignore_errors=True)
            if failure:
                tail = node.log.read_text(errors="replace").splitlines()[-25:]
                print(f"--- node {node.id}", *(line[:400] for line in tail), sep="\n")
        shutil.rmtree(self.top, ignore_errors=True)

    def running(self):
        return [node for node in self.nodes.values() if node.is_running()]

    def servers(self):
        return ",".join(node.address for node in self.running())

    def localize(self, text):
        """Replaces the manual's hosts with loopback addresses."""

        def address(match):
            node = self.nodes[int(match[1])]
            return node.address if match[2] == "9092" else node.controller

        return re.sub(r"weir-(\d):(909[23])", address, text)

    def run(self, *args, program=WEIR, servers=None):
        environment = os.environ | {"WEIR_BOOTSTRAP_SERVER": servers or self.servers()}
        return subprocess.run(
            [program, *args],
            env=environment,
            check=False,
            capture_output=True,
            text=True,
            timeout=180,
        )

    def weir(self, *args, **options):
        done = self.run(*args, **options)
        assert done.returncode == 0, f"weir {' '.join(args)}: {done.stdout}{done.stderr}"
        return done.stdout

    def table(self, *args, **options):
        return json.loads(self.weir(*args, "--format", "json", **options))

    def until_replicated(self):
        def is_replicated():
            done = self.run("cluster", "partitions", "--under-replicated", "--format", "json")
            return done.returncode == 0 and json.loads(done.stdout) == []

        until("every replica is in sync", is_replicated)
