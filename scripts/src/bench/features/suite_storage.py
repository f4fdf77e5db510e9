"""Tiered storage, retention, and the reads of a broker's start."""

import os
import random
import signal
import time
from contextlib import closing
from functools import cache, partial

from catalog import Figure, Suite, Trial
from client import BASE_MS, EARLIEST, EARLIEST_LOCAL, LATEST, TOPIC, Client, batch, offset_lookup
from confluent_kafka import Consumer, TopicPartition
from meter import wait_until_quiet
from processes import eventually
from protocol import elements, require

RETENTION_CHECKS = {"log.retention.check.interval.ms": "500"}
UPLOADS = RETENTION_CHECKS | {"remote.log.manager.task.interval.ms": "500"}
UPLOADS["weir.remote.upload.interval.ms"] = "500"
TIERED = Suite("tiered", None, UPLOADS | {"weir.remote.storage.url": "file://{home}/bucket"})
SLOW_STORE = Suite("slow-store", None, UPLOADS, store_latency_ms=100)
RETENTION = Suite("segments", None, RETENTION_CHECKS)
CRASH, SHUTDOWN = Suite("crash", None), Suite("shutdown", None)
SUITES = [TIERED, SLOW_STORE, RETENTION, CRASH, SHUTDOWN]
TIERING = {"remote.storage.enable": "true", "local.retention.ms": 1}
# A consumer stops after this time, because it may download each record many times.
CONSUME_S = 20


@cache
def blob(size: int) -> bytes:
    """A batch of one record that cannot be compressed."""
    return batch([random.randbytes(size)])


def is_evicted(t: Trial, topic: str) -> bool:
    return t.offsets(topic, EARLIEST_LOCAL) == t.offsets(topic, LATEST)


def tier(t: Trial, topic: str) -> str:
    """Returns when all records of the topic are only in the object store."""
    t.configure(TOPIC, topic, TIERING)
    eventually(lambda: require(is_evicted(t, topic), "the topic has local records"))
    return topic


def consume(t: Trial, topic: str, settings: dict[str, int]) -> tuple[int, bool]:
    """Returns the bytes that librdkafka has consumed, and whether they are the whole topic."""
    ends, config = t.offsets(topic, LATEST), {"bootstrap.servers": t.brokers.address}
    config |= {"group.id": "cold", "enable.auto.commit": "false", "auto.offset.reset": "error"}
    left, consumed, deadline = sum(ends), 0, time.monotonic() + CONSUME_S
    with closing(Consumer({"fetch.queue.backoff.ms": 10, **config, **settings})) as consumer:
        consumer.assign([TopicPartition(topic, partition, 0) for partition in range(len(ends))])
        while left and time.monotonic() < deadline:
            for record in consumer.consume(100, 0.1):
                require(not record.error(), f"the consumer failed: {record.error()}")
                left, consumed = left - 1, consumed + len(record)
    require(consumed, "the consumer received no record")
    return consumed, not left


def megabytes(t: Trial) -> str:
    return t.topic("megabytes", 10, blob(100_000), t.n)


@TIERED.feature(500, "{} MB")
def tiered_upload(t: Trial) -> None:
    topic = megabytes(t)
    t.meter.once(partial(t.configure, TOPIC, topic, TIERING), partial(is_evicted, t, topic))


@TIERED.feature(500, "{} MB")
def tiered_cold_read(t: Trial) -> None:
    topic = tier(t, megabytes(t))
    t.meter.once(lambda: require(consume(t, topic, {})[1], "the read timed out"), lambda: True)


def downloads(t: Trial, name: str, batches: int, settings: dict[str, int]) -> Figure:
    def downloaded() -> float:
        # The shards publish their counters once a second.
        time.sleep(1.5)
        return t.brokers.nodes[0].metric("weir_remote_bytes_total", "get")

    topic = tier(t, t.topic(name, t.n, blob(16_000), batches))
    before, (consumed, _) = downloaded(), consume(t, topic, settings)
    return Figure((downloaded() - before) / consumed, "B per B consumed")


@TIERED.feature(1000, "{} partitions of 640 kB")
def tiered_downloads(t: Trial) -> Figure:
    return downloads(t, "default-fetches", 40, {})


@TIERED.feature(300, "{} partitions of 2 MB, fetches of 1 MiB")
def tiered_downloads_small_fetches(t: Trial) -> Figure:
    return downloads(t, "small-fetches", 130, {"fetch.max.bytes": 1 << 20})


@SLOW_STORE.feature(200, "{} partitions, 100 ms a read")
def tiered_timestamp_lookup(t: Trial) -> Figure:
    request = offset_lookup(tier(t, t.topic("history", t.n, batch(100))), range(t.n), BASE_MS + 50)
    began = time.monotonic()
    offsets = [found["offset"] for found in elements(t.send(request), "topics.partitions")]
    require(offsets == [50] * t.n, "ListOffsets returned wrong offsets")
    return Figure(time.monotonic() - began, "s elapsed")


@RETENTION.feature(3000, "{} segments")
def retention(t: Trial) -> None:
    partitions = min(t.n, 10)
    topic, closed = t.topic("expiring", partitions, configs={"segment.ms": 1}), t.n // partitions

    def segments() -> int:
        return len(list(t.brokers.nodes[0].data.glob("partitions/*/*.log")))

    # Each append rolls the segment of the previous one.
    for _ in range(closed + 1):
        time.sleep(0.005)
        t.fill(topic, batch(1, first_ms=int(time.time() * 1000)))
    eventually(lambda: require(segments() >= closed * partitions, "segments are missing"))
    t.meter.once(
        partial(t.configure, TOPIC, topic, {"retention.ms": 1}),
        lambda: min(t.offsets(topic, EARLIEST)) >= closed and segments() <= partitions,
    )


def bytes_read_at_start(t: Trial, topic: str, stop: signal.Signals) -> int:
    """Restarts the broker with an empty page cache, and counts until it serves the topic."""
    node, ends = t.brokers.nodes[0], t.offsets(topic, LATEST)
    wait_until_quiet(t.brokers.cpu_s)
    node.stop(stop)
    for path in filter(os.path.isfile, node.data.rglob("*")):
        with path.open("rb") as file:
            os.fdatasync(file)
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    node.start()
    node.wait_until_serving(1)
    restarted = Client(t.brokers, t.stack)
    restarted.wait_until_online(topic)
    read = node.proc_field("io", "read_bytes")
    require(restarted.offsets(topic, LATEST) == ends, "the restart lost records")
    require(read, "the target directory must be on a disk")
    return read


@CRASH.feature(1000, "{} MB in 100 partitions")
def start_after_crash(t: Trial) -> Figure:
    topic = t.topic("recovered", 100, blob(10_000), t.n)
    return Figure(bytes_read_at_start(t, topic, signal.SIGKILL), "B")


@SHUTDOWN.feature(1000, "for each of {} partitions of 500 kB")
def start_after_shutdown(t: Trial) -> Figure:
    topic = t.topic("reopened", t.n, blob(100_000), 5)
    return Figure(bytes_read_at_start(t, topic, signal.SIGTERM) / t.n, "B")
