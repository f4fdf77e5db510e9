"""Creates and removes the topics, records and groups that features need."""

import json
import random
import time
from collections.abc import Iterable, Mapping, Sequence
from contextlib import ExitStack, closing
from functools import cache, cached_property
from itertools import batched
from ssl import SSLContext
from typing import Any

from brokers import Brokers
from kafka.record.default_records import DefaultRecordBatchBuilder
from processes import eventually
from protocol import Connection, Message, Request, elements, exchange, require

CODECS = {"none": 0, "gzip": 1, "snappy": 2, "lz4": 3, "zstd": 4}
TIMEOUT_MS = 120_000
LATEST, EARLIEST, EARLIEST_LOCAL = -1, -2, -4
TOPIC, GROUP = 2, 32
GROUP_KEY, TRANSACTION_KEY = 0, 1
PRODUCER_FIELDS = ("producer_id", "producer_epoch")
# An hour ago, which is within the default retention.
BASE_MS = int(time.time() * 1000) - 3_600_000


@cache
def values() -> list[bytes]:
    """JSON events of about 100 bytes."""
    draw = random.Random(1).randrange
    events = (
        {"user": draw(10**6), "event": "page_view", "url": f"/products/{draw(10**4)}"}
        | {"session": f"{draw(2**64):016x}"}
        for _ in range(10_000)
    )
    return [json.dumps(event).encode() for event in events]


def batch(
    records: int | Sequence[bytes],
    codec: str = "none",
    key: bytes | None = None,
    first_ms: int = BASE_MS,
    producer: Message | None = None,
) -> bytes:
    """A record batch of these values, or of this number of events, a millisecond apart."""
    if isinstance(records, int):
        records = [values()[number % len(values())] for number in range(records)]
    state = (producer["producer_id"], producer["producer_epoch"], 0) if producer else (-1, -1, -1)
    builder = DefaultRecordBatchBuilder(2, CODECS[codec], bool(producer), *state, 2**31 - 1)
    for number, value in enumerate(records):
        builder.append(number, first_ms + number, key, value, [])
    return bytes(builder.build())


def produce(topic: str, partitions: Iterable[int], records: bytes, **more: Any) -> Request:
    data = [{"index": partition, "records": records} for partition in partitions]
    topics = [{"name": topic, "partition_data": data}]
    return Request("Produce", **{"acks": 1, "timeout_ms": TIMEOUT_MS} | more, topic_data=topics)


def fetch(topic: str, partitions: int, offset: int, limit: int, **more: Any) -> Request:
    start = {"fetch_offset": offset, "partition_max_bytes": limit}
    topics = [{"topic": topic, "partitions": [start | {"partition": p} for p in range(partitions)]}]
    return Request("Fetch", topics=topics, **more)


def offset_lookup(topic: str, partitions: Iterable[int], timestamp: int) -> Request:
    wanted = [{"partition_index": partition, "timestamp": timestamp} for partition in partitions]
    topics = [{"name": topic, "partitions": wanted}]
    return Request("ListOffsets", replica_id=-1, topics=topics, timeout_ms=30_000)


def commit(group: str, topics: Iterable[str], partitions: int) -> Request:
    offsets = [{"partition_index": p, "committed_offset": 0} for p in range(partitions)]
    by_topic = [{"name": topic, "partitions": offsets} for topic in topics]
    return Request("OffsetCommit", group_id=group, topics=by_topic)


def names(prefix: str, count: int) -> list[str]:
    return [f"{prefix}-{number}" for number in range(count)]


class Client:
    """The connections of one feature, which `stack` closes."""

    def __init__(self, brokers: Brokers, stack: ExitStack) -> None:
        self.brokers, self.stack = brokers, stack

    def connect(
        self, listener: str = "PLAINTEXT", tls: SSLContext | None = None, node: int = 0
    ) -> Connection:
        port = self.brokers.nodes[node].ports[listener]
        return self.stack.enter_context(closing(Connection(port, tls)))

    @cached_property
    def connections(self) -> list[Connection]:
        """A request's cost depends on the shard of its connection, so features use many."""
        return [self.connect() for _ in range(20)]

    def call(self, api: str, **body: Any) -> Message:
        return self.connections[0].call(api, **body)

    def send(self, request: Request) -> Message:
        return self.connections[0].send(request)

    def send_all(self, requests: Sequence[Request]) -> list[Message]:
        return exchange(self.connections, requests)

    def retry(self, requests: Sequence[Request]) -> None:
        """Sends requests until they succeed, as they do once their coordinators have loaded."""
        eventually(lambda: self.send_all(requests))

    def load_coordinators(self, key_type: int) -> None:
        self.retry([Request("FindCoordinator", key_type=key_type, coordinator_keys=["any"])])

    def metadata(self, topics: Iterable[str] | None = None) -> list[Message]:
        wanted = None if topics is None else [{"name": name} for name in topics]
        response = self.call("Metadata", topics=wanted, allow_auto_topic_creation=False)
        return elements(response, "topics")

    def topics(self) -> list[str]:
        return [topic["name"] for topic in self.metadata() if not topic["is_internal"]]

    def create(self, topics: Iterable[str], partitions: int, configs: Mapping[str, object]) -> None:
        each = {"num_partitions": partitions, "replication_factor": len(self.brokers.nodes)}
        settings = [{"name": name, "value": str(value)} for name, value in configs.items()]
        # Kafka's controller limits the records of one request.
        for some in batched(topics, max(1, 2000 // partitions), strict=False):
            created = [each | {"name": name, "configs": settings} for name in some]
            self.call("CreateTopics", topics=created, timeout_ms=TIMEOUT_MS)

    def ensure_topics(
        self, topics: Sequence[str], partitions: int, configs: Mapping[str, object] | None = None
    ) -> bool:
        """Creates topics unless an earlier feature has, and returns whether they are new."""
        if topics[0] in self.topics():
            return False
        self.create(topics, partitions, configs or {})
        for topic in topics:
            self.wait_until_online(topic)
        return True

    def topic(
        self,
        name: str,
        partitions: int = 1,
        records: bytes = b"",
        batches: int = 1,
        configs: Mapping[str, object] | None = None,
    ) -> str:
        """Ensures that a topic exists, with this number of batches in each partition."""
        if self.ensure_topics([name], partitions, configs) and records:
            self.fill(name, records, batches)
        return name

    def wide_topics(self, partitions: int) -> list[str]:
        """Topics of ten partitions, with about this number of partitions in all."""
        topics = names("wide", max(1, partitions // 10))
        self.ensure_topics(topics, 10)
        return topics

    def leaders(self, topic: str) -> dict[Connection, list[int]]:
        led: dict[int, list[int]] = {}
        for partition in self.metadata([topic])[0]["partitions"]:
            led.setdefault(partition["leader_id"], []).append(partition["partition_index"])
        return {self.node_connections[node]: partitions for node, partitions in led.items()}

    @cached_property
    def node_connections(self) -> list[Connection]:
        return [self.connect(node=node) for node in range(len(self.brokers.nodes))]

    def offsets(self, topic: str, timestamp: int) -> list[int]:
        led = self.leaders(topic)
        responses = exchange(list(led), [offset_lookup(topic, p, timestamp) for p in led.values()])
        return [p["offset"] for found in responses for p in elements(found, "topics.partitions")]

    def wait_until_online(self, topic: str) -> None:
        eventually(lambda: self.offsets(topic, LATEST))

    def fill(self, topic: str, records: bytes, batches: int = 1) -> None:
        for leader, partitions in self.leaders(topic).items():
            for some in batched(partitions, max(1, 10**7 // len(records)), strict=False):
                request = produce(topic, some, records, acks=-1)
                for _ in range(batches):
                    leader.send(request)

    def configure(self, kind: int, name: str, settings: Mapping[str, object]) -> None:
        configs = [{"name": key, "value": str(value)} for key, value in settings.items()]
        resource = {"resource_type": kind, "resource_name": name, "configs": configs}
        self.call("IncrementalAlterConfigs", resources=[resource])

    def group_ids(self) -> list[str]:
        return [group["group_id"] for group in self.call("ListGroups")["groups"]]

    def groups(self, count: int, prefix: str = "group") -> list[str]:
        """Ensures that groups exist, each with one committed offset."""
        groups, topic = names(prefix, count), self.topic("committed")
        self.load_coordinators(GROUP_KEY)
        self.retry([Request("ListGroups")])
        if groups[-1] not in self.group_ids():
            self.retry([commit(group, [topic], 1) for group in groups])
        return groups

    def init_producers(self, transactional_ids: Sequence[str]) -> list[Message]:
        """Returns the transactional id, the producer id and the epoch of each producer."""
        requests = [
            Request("InitProducerId", transactional_id=name, transaction_timeout_ms=TIMEOUT_MS)
            for name in transactional_ids
        ]
        self.load_coordinators(TRANSACTION_KEY)
        self.retry(requests)
        return [
            {"transactional_id": name} | {key: request.last[1][key] for key in PRODUCER_FIELDS}
            for name, request in zip(transactional_ids, requests, strict=True)
        ]

    def delete_topics(self, topics: Iterable[str]) -> None:
        for some in batched(topics, 200, strict=False):
            self.call("DeleteTopics", topic_names=some, timeout_ms=TIMEOUT_MS)

    def delete_everything(self) -> None:
        if groups := self.group_ids():
            self.call("DeleteGroups", groups_names=groups)
        self.delete_topics(self.topics())
        eventually(lambda: require(not self.topics(), "a deleted topic remains"))
