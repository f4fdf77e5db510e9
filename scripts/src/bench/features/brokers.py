"""Runs Weir or Apache Kafka from equivalent settings, and reads their CPU clocks."""

import itertools
import resource
import shutil
import signal
import socket
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Mapping
from contextlib import ExitStack, closing
from pathlib import Path
from typing import NamedTuple

from processes import HANG_TIMEOUT_S, eventually, run, spawn
from protocol import Connection, require

LISTENERS = ("PLAINTEXT", "SSL", "SASL_PLAINTEXT")
# These ports are below the ephemeral range, so that no client takes one during a restart.
PORTS = itertools.cycle(range(15_000, 30_000))
SHARED_SETTINGS = {"sasl.enabled.mechanisms": "SCRAM-SHA-256", "ssl.keystore.type": "PEM"}
SHARED_SETTINGS["group.initial.rebalance.delay.ms"] = "1000"
KAFKA_SETTINGS = {
    "offsets.topic.replication.factor": "1",
    "transaction.state.log.replication.factor": "1",
    "transaction.state.log.min.isr": "1",
    "share.coordinator.state.topic.replication.factor": "1",
    "share.coordinator.state.topic.min.isr": "1",
    # Otherwise the files that one feature deletes would be charged to a later one.
    "log.segment.delete.delay.ms": "0",
    "listener.name.sasl_plaintext.scram-sha-256.sasl.jaas.config": (
        "org.apache.kafka.common.security.scram.ScramLoginModule required;"
    ),
}


class Paths(NamedTuple):
    """The working directory, which has the certificates, and the programs."""

    home: Path
    programs: Path
    fake_store: Path
    kafka_jars: Path
    jvm_flags: str


def free_port() -> int:
    while True:
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port := next(PORTS))):
                return port


def process_cpu_s(pid: int) -> float:
    """Reads the clock that clock_getcpuclockid(3) returns, which counts nanoseconds."""
    return time.clock_gettime(~pid << 3 | 2)


def children_cpu_s() -> float:
    """The CPU time of the programs that this script has waited for."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def http_get(port: int, path: str, token: str = "") -> str:
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", headers=headers)
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(request, timeout=HANG_TIMEOUT_S) as response:
        return str(response.read().decode())


class Node:
    """One broker process, which can be stopped and started again."""

    process: subprocess.Popen[bytes]

    def __init__(self, stack: ExitStack, home: Path) -> None:
        self.stack, self.home, self.data = stack, home, home / "data"
        self.ports = {name: free_port() for name in (*LISTENERS, "CONTROLLER", "metrics")}
        self.command: list[object] = []
        self.compiler_threads: list[Path] = []
        self.is_stopped, self.earlier_cpu_s = True, 0.0
        home.mkdir(parents=True, exist_ok=True)
        stack.callback(shutil.rmtree, self.data, ignore_errors=True)

    def start(self) -> None:
        self.process = spawn(self.stack, self.home / "log", *self.command)
        self.is_stopped = False

    def stop(self, how: signal.Signals) -> None:
        before = children_cpu_s()
        self.process.send_signal(how)
        code = self.process.wait(HANG_TIMEOUT_S)
        self.is_stopped = True
        self.earlier_cpu_s += children_cpu_s() - before
        require(how == signal.SIGKILL or code == 0, f"the broker exited with code {code}")

    def wait_until_serving(self, brokers: int) -> None:
        def probe() -> None:
            if self.process.poll() is not None:
                lines = (self.home / "log").read_text().strip().splitlines()
                raise RuntimeError(f"the broker exited: {' '.join(lines[-3:])}")
            with closing(Connection(self.ports["PLAINTEXT"])) as connection:
                listed = connection.call("Metadata", topics=[])["brokers"]
            require(len(listed) == brokers, "a broker is fenced")

        eventually(probe)
        threads = Path(f"/proc/{self.process.pid}/task").iterdir()
        self.compiler_threads = [path for path in threads if is_compiler(path)]

    def compiler_cpu_s(self) -> float:
        stats = [(thread / "schedstat").read_text() for thread in self.compiler_threads]
        return sum(int(text.split()[0]) for text in stats) / 1e9

    def cpu_s(self) -> float:
        """The CPU time of all starts, without the JIT compiler, which rests in a warm broker."""
        if self.is_stopped:
            return self.earlier_cpu_s
        return self.earlier_cpu_s + process_cpu_s(self.process.pid) - self.compiler_cpu_s()

    def proc_field(self, file: str, name: str) -> int:
        words = Path(f"/proc/{self.process.pid}/{file}").read_text().split()
        return int(words[words.index(f"{name}:") + 1])

    def metric(self, name: str, label: str = "") -> float:
        """The sum of Weir's series with this name whose labels contain `label`."""
        lines = http_get(self.ports["metrics"], "/metrics").splitlines()
        found = [line for line in lines if line.startswith(name) and label in line]
        require(found, f"the broker has no metric {name}")
        return sum(float(line.split()[-1]) for line in found)


def is_compiler(thread: Path) -> bool:
    try:
        return "CompilerThre" in (thread / "comm").read_text()
    except OSError:
        # The thread has ended, which a compiler thread never does.
        return False


class Brokers:
    """A standalone broker or a cluster of combined nodes, with empty log directories."""

    def __init__(self, paths: Paths, name: str, is_kafka: bool, count: int) -> None:
        self.paths, self.is_kafka, self.stack = paths, is_kafka, ExitStack()
        home = paths.home / name
        self.nodes = [Node(self.stack, home / str(number)) for number in range(count)]
        self.address = f"127.0.0.1:{self.nodes[0].ports['PLAINTEXT']}"

    def start(self, settings: Mapping[str, str]) -> None:
        for number, node in enumerate(self.nodes):
            file = node.home / "server.properties"
            lines = [f"{k}={v}\n" for k, v in (self.settings_of(number) | dict(settings)).items()]
            file.write_text("".join(lines))
            node.command = [self.paths.programs / "weir", "serve", "--config", file]
            if self.is_kafka:
                classes = ["-cp", f"{self.paths.kafka_jars}/*"]
                tool = ["-XX:TieredStopAtLevel=1", *classes, "kafka.tools.StorageTool"]
                run("java", *tool, "format", "-t", "MkU3OEVBNTcwNTJENDM2Qg", "-c", file)
                flags = [*self.paths.jvm_flags.split(), "-XX:-UseDynamicNumberOfCompilerThreads"]
                node.command = ["java", *flags, *classes, "kafka.Kafka", file]
            node.start()
        for node in self.nodes:
            node.wait_until_serving(len(self.nodes))
            require(node.compiler_threads or not self.is_kafka, "the JVM has no compiler threads")

    def settings_of(self, number: int) -> dict[str, str]:
        node = self.nodes[number]
        clients = ",".join(f"{name}://127.0.0.1:{node.ports[name]}" for name in LISTENERS)
        settings = SHARED_SETTINGS | {"node.id": str(number), "log.dirs": str(node.data)}
        settings["listeners"] = settings["advertised.listeners"] = clients
        settings["ssl.keystore.location"] = f"{self.paths.home}/server.pem"
        controllers = [f"127.0.0.1:{node.ports['CONTROLLER']}" for node in self.nodes]
        if self.is_kafka or len(self.nodes) > 1:
            protocols = [f"{name}:{name}" for name in LISTENERS] + ["CONTROLLER:PLAINTEXT"]
            settings["listener.security.protocol.map"] = ",".join(protocols)
            settings["listeners"] += f",CONTROLLER://{controllers[number]}"
            settings["process.roles"] = "broker,controller"
            settings["controller.listener.names"] = "CONTROLLER"
            voters = (f"{voter}@{address}" for voter, address in enumerate(controllers))
            settings["controller.quorum.voters"] = ",".join(voters)
        if self.is_kafka:
            return settings | KAFKA_SETTINGS
        # A killed broker leaves its tail cache behind.
        tail = tempfile.mkdtemp(prefix="weir-features-", dir="/dev/shm")
        self.stack.callback(shutil.rmtree, tail)
        metrics = f"127.0.0.1:{node.ports['metrics']}"
        return settings | {"weir.tail.shared": tail, "weir.metrics.listen": metrics}

    def cpu_s(self) -> float:
        return sum(node.cpu_s() for node in self.nodes)

    def compiler_cpu_s(self) -> float:
        return sum(node.compiler_cpu_s() for node in self.nodes)

    def are_intact(self) -> bool:
        """Whether every node runs, unless a feature has stopped it."""
        return all(node.is_stopped or node.process.poll() is None for node in self.nodes)
