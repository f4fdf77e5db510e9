"""Log compaction, from the change of `cleanup.policy` until the cleaner is idle again."""

import random
import time
from collections.abc import Callable
from functools import partial

from catalog import Suite, Trial, execute
from client import TOPIC, batch, fetch, values
from meter import wait_until_quiet
from protocol import elements

COMPACTION = Suite("compaction", settings={"log.cleaner.backoff.ms": "300"})
# Each partition starts and ends with this key, so its first batch is removed by the last pass.
SENTINEL = b"sentinel"


def time_compaction(t: Trial, partitions: int, write: Callable[[str], object]) -> None:
    def append_sentinel(topic: str) -> None:
        t.fill(topic, batch(1, key=SENTINEL, first_ms=int(time.time() * 1000)))

    def is_compacted(topic: str) -> bool:
        found = elements(t.send(fetch(topic, partitions, 0, 1 << 16)), "responses.partitions")
        # A batch starts with its base offset.
        return all(int.from_bytes(partition["records"][:8]) > 0 for partition in found)

    for _ in t.meter.rounds():
        topic = t.topic(f"compacted-{time.monotonic_ns()}", partitions)
        append_sentinel(topic)
        write(topic)
        append_sentinel(topic)
        # The cleaner skips the active segment, so one more append rolls it.
        t.configure(TOPIC, topic, {"segment.ms": 1})
        wait_until_quiet(t.meter.clock)
        append_sentinel(topic)
        wait_until_quiet(t.meter.clock)
        # With the default ratio, Kafka would not start the second pass that many keys need.
        policy = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": 0.01}
        compact = partial(t.configure, TOPIC, topic, policy)
        t.meter.background(compact, partial(is_compacted, topic))
        t.delete_topics([topic])


def time_lines(t: Trial, line: Callable[[int], bytes], codec: str, batch_records: int) -> None:
    """Measures the compaction of one partition with a record for each line `KEY:VALUE`."""
    file = t.home / "keyed-lines"
    t.stack.callback(file.unlink)
    with file.open("wb") as lines:
        lines.writelines(map(line, range(t.n)))
    kcat = ["kcat", "-P", "-b", t.brokers.address, "-K:", "-z", codec, "-l", file]
    kcat += ["-X", f"batch.num.messages={batch_records}", "-X", "linger.ms=100", "-X", "acks=1"]
    time_compaction(t, 1, lambda topic: execute(*kcat, "-t", topic))


def time_updates(t: Trial, codec: str, batch_records: int) -> None:
    """Random keys leave some records in most batches, which the cleaner must therefore rewrite."""
    draw, events = random.Random(1).randrange, values()

    def line(number: int) -> bytes:
        return b"key-%d:%s\n" % (draw(t.n // 4 + 1), events[number % len(events)])

    time_lines(t, line, codec, batch_records)


@COMPACTION.feature(1_000_000, "{} records")
def compaction_plain(t: Trial) -> None:
    time_updates(t, "none", 150)


@COMPACTION.feature(300_000, "{} records", ("lz4", "zstd", "gzip"))
def compaction(t: Trial) -> None:
    time_updates(t, t.variant, 150)


@COMPACTION.feature(100_000, "{} records in batches of 5")
def compaction_zstd_small(t: Trial) -> None:
    time_updates(t, "zstd", 5)


@COMPACTION.feature(10_000_000, "{} distinct keys")
def compaction_keys(t: Trial) -> None:
    time_lines(t, b"%d:v\n".__mod__, "none", 10_000)


@COMPACTION.feature(1000, "{} partitions")
def compaction_partitions(t: Trial) -> None:
    time_compaction(t, t.n, lambda topic: t.fill(topic, batch(2, key=b"key")))
