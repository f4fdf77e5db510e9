"""Measures one load on a new broker and a new modelled disk."""

import json
import re
import socket
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Any, NamedTuple

from disk import Counts, Disk, Limits
from processes import eventually, run, spawn

RECORD_BYTES = 1024
WARMUP_S, DURATION_S = 5, 25
# This load writes through the whole journal once, as the first hours of a broker do.
JOURNAL_LOAD = "--rate max --num-records 190000 --partitions 24 --producers 1 --max-in-flight 2"
KEYS = "--key uniform:1000000"


class Load(NamedTuple):
    """A load on a disk. Both run `time_scale` times slower, so that the CPU does not limit."""

    limits: Limits
    mb_per_s: float
    partitions: int
    time_scale: int = 5
    is_keyed: bool = True
    # If set, Weir has the journal and tail cache that `loadgen plan` recommends with these flags.
    plan: str = ""


class Broker(NamedTuple):
    """Weir, or with `kafka_jars` Apache Kafka."""

    name: str
    settings: tuple[str, ...] = ()
    fsyncs: bool = True
    kafka_jars: Path | None = None


class Figures(NamedTuple):
    """The results of one run, in the time of the modelled disk."""

    schedule_met: float
    p50_ms: float
    p99_ms: float
    iops: float
    disk_mb_per_s: float
    model_lag_ms: float


def free_addresses() -> tuple[str, str]:
    local = ("127.0.0.1", 0)
    with socket.create_server(local) as first, socket.create_server(local) as second:
        return f"127.0.0.1:{first.getsockname()[1]}", f"127.0.0.1:{second.getsockname()[1]}"


class Measurement:
    """The disk, the processes and the files of one run, all of which `stack` removes."""

    def __init__(self, stack: ExitStack, programs: Path, load: Load, broker: Broker) -> None:
        self.stack, self.load, self.broker = stack, load, broker
        self.weir, self.loadgen = programs / "weir", programs / "loadgen"
        self.home = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="weir-disks-")))
        self.disk = Disk(stack, self.home, has_cache=load.limits.flush_s > 0)
        self.address, self.controller = free_addresses()
        # The disk's counts by Unix time.
        self.samples: dict[float, Counts] = {}

    def figures(self) -> Figures:
        self.start_broker()
        load, scale = self.load, self.load.time_scale
        topic = f"--topic t --keep-topic --partitions {load.partitions} --producers 2"
        topic += f" {KEYS}" if load.is_keyed else ""
        if not self.broker.kafka_jars:
            self.produce(JOURNAL_LOAD)
        self.produce(f"{topic} --rate max --num-records 70000")
        # The broker's write-behind of these records must not count.
        time.sleep(4)
        self.disk.sync()
        self.disk.limit(load.limits.slowed(scale))
        before = self.disk.counts()
        result = self.produce(
            f"{topic} --rate {load.mb_per_s * 1e6 / RECORD_BYTES / scale:.0f}"
            f" --linger-ms {scale * (5 if load.is_keyed else 1)}"
            f" --warmup {WARMUP_S}s --duration {DURATION_S}s --drain-timeout 1s"
        )
        self.disk.limit(Limits())
        if self.broker.fsyncs:
            counts, seconds = self.counts_from(result["started_unix_ms"] / 1000 + WARMUP_S)
        else:
            # The page cache postpones writes, so the whole run and a final sync count.
            self.disk.sync()
            counts, seconds = self.disk.counts().since(before), WARMUP_S + DURATION_S
        met, latency = result["throughput"]["schedule_met"], result["latency"]["produce"]
        if not met or latency["p50_ms"] is None:
            raise RuntimeError("the broker acknowledged too few of the measured records")
        return Figures(
            schedule_met=met,
            p50_ms=latency["p50_ms"] / scale,
            p99_ms=(latency["p99_ms"] or latency["max_ms"]) / scale,
            iops=counts.operations / seconds * scale,
            disk_mb_per_s=counts.written_bytes / 1e6 / seconds * scale,
            model_lag_ms=1000 * counts.late_s / max(counts.requests, 1) / scale,
        )

    def counts_from(self, start_s: float) -> tuple[Counts, float]:
        """The disk's work in the measured period, and the seconds that the samples span."""
        first = min(self.samples, key=lambda at: abs(at - start_s))
        last = min(self.samples, key=lambda at: abs(at - start_s - DURATION_S))
        return self.samples[last].since(self.samples[first]), last - first

    def produce(self, flags: str) -> Any:
        """Runs loadgen while sampling the disk, and returns the content of its result.json."""
        output, log = Path(tempfile.mkdtemp(dir=self.home)) / "run", self.home / "loadgen.log"
        words = f"--bootstrap-server {self.address} --quiet --consumers 0 {flags}".split()
        process = spawn(self.stack, log, self.loadgen, *words, "--output", output)
        while process.poll() is None:
            self.samples[time.time()] = self.disk.counts()
            time.sleep(0.05)
        if not (output / "result.json").exists():
            raise RuntimeError(f"loadgen left no result: {log.read_text()[-600:]}")
        return json.loads((output / "result.json").read_text())

    def start_broker(self) -> None:
        file, log = self.home / "server.properties", self.home / "broker.log"
        jars = self.broker.kafka_jars
        settings = self.kafka_settings() if jars else self.weir_settings()
        settings += [f"log.dirs={self.disk.path}/data", *self.broker.settings]
        file.write_text("\n".join(settings))
        if jars:
            # The optimizing compiler would compete with the disk for the CPU throughout the run.
            flags = ["-Xmx1G", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
            java, cluster_id = ["java", *flags, "-cp", f"{jars}/*"], "MkU3OEVBNTcwNTJENDM2Qg"
            run(*java, "kafka.tools.StorageTool", "format", "-t", cluster_id, "-c", file)
            process = spawn(self.stack, log, *java, "kafka.Kafka", file)
        else:
            # A killed broker leaves its shared-memory tail cache behind.
            run("mount", "-t", "tmpfs", "shm", "/dev/shm")
            self.stack.callback(run, "umount", "--lazy", "/dev/shm")
            process = spawn(self.stack, log, self.weir, "serve", "--config", file)

        def list_topics() -> None:
            if process.poll() is not None:
                raise RuntimeError(f"the broker exited: {log.read_text()[-600:]}")
            run(self.weir, "topic", "list", "-b", self.address)

        eventually(list_topics)

    def weir_settings(self) -> list[str]:
        settings = [f"listeners=PLAINTEXT://{self.address}", "weir.tail.shared=/dev/shm"]
        if self.load.plan:
            run(self.loadgen, "plan", *self.load.plan.split(), "--output", self.home / "plan")
            report = (self.home / "plan/report.md").read_text()
            settings += re.findall(r"(?m)^weir\.(?:journal|tail\.cache)\.bytes=\d+", report)
        return settings

    def kafka_settings(self) -> list[str]:
        return [
            "node.id=1",
            "process.roles=broker,controller",
            f"listeners=PLAINTEXT://{self.address},CONTROLLER://{self.controller}",
            "controller.listener.names=CONTROLLER",
            f"controller.quorum.voters=1@{self.controller}",
        ]
