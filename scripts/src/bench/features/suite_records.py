"""Compressed batches, transactions and lookups in one long partition."""

import time
from collections.abc import Callable

from catalog import Suite, Trial
from client import BASE_MS, LATEST, PRODUCER_FIELDS, batch, fetch, names, offset_lookup, produce
from processes import HANG_TIMEOUT_S
from protocol import Request, error_codes, exchange, require

RECORDS = Suite("records")
COMPRESSED = ("gzip", "snappy", "lz4", "zstd")
# A request has this number of batches, so that their cost outweighs its own.
BATCHES = 20
READ_COMMITTED = 1
CONCURRENT_TRANSACTIONS = 51


def time_batches(t: Trial, codec: str, compression_type: str) -> None:
    topic = t.topic(compression_type, BATCHES, configs={"compression.type": compression_type})
    request = produce(topic, range(BATCHES), batch(t.n, codec))
    t.time_request(request, "responses.partition_responses", BATCHES)


@RECORDS.feature(100, "20 batches of {} records", COMPRESSED)
def produce_validated(t: Trial) -> None:
    time_batches(t, t.variant, "producer")


@RECORDS.feature(100, "20 batches of {} records", COMPRESSED)
def recompress(t: Trial) -> None:
    time_batches(t, "none", t.variant)


@RECORDS.feature(10, "20 batches of {} records")
def recompress_zstd_small(t: Trial) -> None:
    time_batches(t, "none", "zstd")


def transact(t: Trial, topic: str, count: int, records: int, commits: bool) -> Callable[[], None]:
    """Returns a function that runs one transaction of each of `count` concurrent producers."""
    producers = t.init_producers(names(topic, count))
    connections = [t.connect() for _ in producers]

    def run() -> None:
        writes = [
            produce(topic, [0], batch(records, producer=p), acks=-1, transactional_id=name)
            for p in producers
            for name in [p["transactional_id"]]
        ]
        # Kafka refuses a write until it has written the markers of the previous transaction.
        for write in writes:
            write.accepted_errors = [CONCURRENT_TRANSACTIONS]
        deadline = time.monotonic() + HANG_TIMEOUT_S
        while writes:
            require(time.monotonic() < deadline, "a transaction does not end")
            responses = zip(writes, exchange(connections, writes), strict=True)
            writes = [write for write, response in responses if any(error_codes(response))]
        ends = [Request("EndTxn", committed=commits, **producer) for producer in producers]
        # Each transaction has a new epoch (KIP-890), so its sequence numbers start at 0.
        for producer, ended in zip(producers, exchange(connections, ends), strict=True):
            producer.update({key: ended[key] for key in PRODUCER_FIELDS})

    return run


@RECORDS.feature(100, "one of each of {} producers")
def transactions(t: Trial) -> None:
    t.meter.repeat(transact(t, t.topic("concurrent"), t.n, 1, commits=True))


@RECORDS.feature(10, "one producer, {} records")
def transaction(t: Trial) -> None:
    t.meter.repeat(transact(t, t.topic("single"), 1, t.n, commits=True))


@RECORDS.feature(5000, "beside {} aborted transactions")
def fetch_read_committed(t: Trial) -> None:
    topic, producers = t.topic("aborted"), min(t.n, 100)
    abort = transact(t, topic, producers, 1, commits=False)
    for _ in range(t.n // producers):
        abort()
    # Each round leaves the records of all producers, and then their markers.
    middle = t.offsets(topic, LATEST)[0] // (4 * producers) * 2 * producers
    request = fetch(topic, 1, middle, 1024, isolation_level=READ_COMMITTED)
    t.time_request(request, "responses.partitions", 1, lambda p: p["aborted_transactions"])


@RECORDS.feature(30_000, "beside {} batches")
def timestamp_lookup(t: Trial) -> None:
    topic = t.topic("timed")
    # One connection keeps the order. A pipeline of 20 requests fits into the socket's buffers.
    writes = [produce(topic, [0], batch(1, first_ms=BASE_MS + number)) for number in range(t.n)]
    exchange(t.connections[:1] * 20, writes)
    request = offset_lookup(topic, [0], BASE_MS + t.n // 2)
    t.time_request(request, "topics.partitions", 1, lambda p: p["offset"] == t.n // 2)
