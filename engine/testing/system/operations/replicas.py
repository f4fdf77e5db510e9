"""kafka-go and kafkajs read the same records as librdkafka from partitions with offset gaps.

WEIR is the broker, KAFKA_GO the built replica_readers/reader.go, and NODE_PATH has kafkajs.

Both clients fail on some empty batches, also on Apache Kafka, where compaction leaves the last
batch of a producer empty. The data therefore has a small record after each such batch.
"""

import json
import os
import re
import subprocess
import tempfile
import time
from contextlib import suppress
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from dataset import client, retry
from nodes import until
from runner import main

READERS = {
    "kafka-go": [os.environ["KAFKA_GO"]],
    "kafkajs": ["node", Path(__file__).parent / "replica_readers/reader.cjs"],
}
# kafka-go returns aborted records, and the markers, which have these keys.
ISOLATION = {"kafka-go": "read_uncommitted", "kafkajs": "read_committed"}
MARKERS = ("00000000", "00000001")
READ_SECONDS = 20
# The key of the records that compaction or corruption turns into gaps.
GAP = b"becomes-a-gap"
# A word is one producer's batches: k is a record that stays, L one of 1.2 MB, and - a future gap.
# A comma commits a transaction, and ! aborts one.
TOPICS = {
    "idempotent": "--kk-k--- --k-kk-- -k-k",
    "transactional": "--k,-k-,---,-k-!k--k, --,k-!--k--, -k",
    "long": ("-kk" * 150 + "-- ") * 5 + "-k",
    "large": "kkk---Lk-k",
}
# Each of these runs spans several objects in the bucket.
KEPT, GAPS = "k" * 25, "-" * 60
TIERED_TOPICS = {
    "idempotent": f"{KEPT}{GAPS}{KEPT}{GAPS} {GAPS}{KEPT}-k",
    "transactional": f"{KEPT},{GAPS}{KEPT},k!{KEPT}{GAPS}{KEPT},",
    "large": f"{KEPT}{GAPS}Lk-k",
}
FAST = ["--group.initial.rebalance.delay.ms=0", "--log.cleaner.backoff.ms=200"]
COMPACTED = ["cleanup.policy=compact", "min.cleanable.dirty.ratio=0"]
TIERED = ["remote.storage.enable=true", "local.retention.ms=1", "segment.ms=500"]
FAILURES = []


def write(node, topic, layout):
    settings = client(node.address, enable_idempotence=True, batch_num_messages=1)
    settings["message.max.bytes"] = 2_000_000
    for word in layout.split():
        is_transactional = "," in word
        producer = Producer(settings | ({"transactional.id": topic} if is_transactional else {}))
        producer.list_topics(topic, 60)
        if is_transactional:
            retry(producer.init_transactions)
            producer.begin_transaction()
        for letter in word:
            if letter in ",!":
                assert producer.flush(60) == 0
                retry(producer.commit_transaction if letter == "," else producer.abort_transaction)
                producer.begin_transaction()
            else:
                key = GAP if letter == "-" else os.urandom(8)
                value = b"v" * (1_200_000 if letter == "L" else 300)
                producer.produce(topic, value, key, 0, on_delivery)
        assert producer.flush(60) == 0


def on_delivery(error, _):
    assert not error, error


def create(site, node, topics, *settings):
    options = [f"--config={setting}" for setting in ("max.message.bytes=2000000", *settings)]
    for topic, layout in topics.items():
        site.weir("topic", "create", topic, "--partitions=1", *options)
        write(node, topic, layout)


def read(node, topic, isolation="read_uncommitted"):
    """What librdkafka reads, as (offset, key in hexadecimal, value size)."""
    settings = client(node.address, group_id="reader", isolation_level=isolation)
    consumer = Consumer(settings | {"enable.partition.eof": True, "fetch.wait.max.ms": 20})
    consumer.assign([TopicPartition(topic, 0, 0)])
    records = []
    while (message := consumer.poll(30)) is not None and not message.error():
        records.append((message.offset(), message.key().hex(), len(message.value())))
    assert message is not None, f"librdkafka does not reach the end of {topic}"
    assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
    consumer.close()
    return records


def read_all(node, topics):
    return {topic: read(node, topic) for topic in topics}


def until_compacted(node, topic):
    until(f"{topic} is compacted", lambda: sum(r[1] == GAP.hex() for r in read(node, topic)) == 1)


class Reader:
    """A process in which one client reads a topic from its start up to the offset `last`."""

    def __init__(self, site, name, node, topic, last):
        self.name, self.topic, self.deadline = name, topic, time.monotonic() + READ_SECONDS
        home = Path(tempfile.mkdtemp(dir=site.top))
        self.output, self.errors = home / "output", home / "errors"
        line = ["setpriv", "--pdeathsig", "KILL", *READERS[name], node.address, topic, str(last)]
        with self.output.open("w") as output, self.errors.open("w") as errors:
            self.process = subprocess.Popen(line, stdout=output, stderr=errors)

    def wait(self):
        with suppress(subprocess.TimeoutExpired):
            self.process.wait(max(0, self.deadline - time.monotonic()))
        self.process.kill()
        return self.process.wait()

    def expect(self, case, expected):
        code = self.wait()
        rows = map(str.split, self.output.read_text().splitlines())
        found = [(int(offset), key, int(size)) for offset, key, size in rows if key not in MARKERS]
        if code or found != expected:
            counts = f"{len(found)} records ({len(set(found))} distinct) of {len(expected)}"
            outcome = "timed out" if code < 0 else f"exit code {code}"
            error = self.errors.read_text().partition("\n")[0]
            fail(f"{case}, {self.topic}: {self.name} read {counts}; {outcome} {error}")


def fail(message):
    print(f"      {message}", flush=True)
    FAILURES.append(message)


def compare(site, case, node, records):
    """Every client must read `records`. librdkafka is last, so that it does not warm a cache."""
    for topic, expected in records.items():
        readers = [Reader(site, name, node, topic, expected[-1][0]) for name in READERS]
        for reader in readers:
            reader.wait()
        for reader in readers:
            reader.expect(case, read(node, topic, ISOLATION[reader.name]))
        if (found := read(node, topic)) != expected:
            fail(f"{case}, {topic}: librdkafka read {len(found)} records of {len(expected)}")


def compacted_source(site, node):
    """Creates compacted topics, and returns their records. One is then set back to `delete`."""
    topics = TOPICS | {"formerly-compacted": TOPICS["long"]}
    create(site, node, topics, *COMPACTED)
    for topic in topics:
        site.weir("config", "set", "topic", topic, "segment.ms=1")
    for topic in topics:
        write(node, topic, "k")
        until_compacted(node, topic)
        # A new replica has everything in its active segment, which it does not compact.
        site.weir("config", "unset", "topic", topic, "segment.ms")
    site.weir("config", "set", "topic", "formerly-compacted", "cleanup.policy=delete")
    return read_all(node, topics)


def start(node, *settings):
    node.extra = [*FAST, *settings]
    return node.standalone()


def follower(site):
    old, new = site.nodes[1], site.nodes[2]
    common = [*FAST, f"--controller.quorum.bootstrap.servers={old.controller}"]
    common += ["--offsets.topic.replication.factor=1", "--transaction.state.log.min.isr=1"]
    common += ["--transaction.state.log.replication.factor=1"]
    old.extra = [f"--listeners=PLAINTEXT://{old.address},CONTROLLER://{old.controller}", *common]
    old.start("--node.id=1", "--process.roles=broker,controller", f"--log.dirs={old.data}").ready()
    records = compacted_source(site, old)
    compare(site, "original leader", old, records)
    new.extra = [f"--listeners=PLAINTEXT://{new.address}", *common]
    new.start("--node.id=2", "--process.roles=broker", f"--log.dirs={new.data}").ready()
    plan = site.top / "plan.json"
    moves = [{"topic": topic, "partition": 0, "replicas": [2]} for topic in records]
    plan.write_text(json.dumps({"version": 1, "partitions": moves}))
    site.weir("cluster", "reassign", "execute", str(plan))
    site.weir("cluster", "reassign", "verify", str(plan), "--wait")
    compare(site, "tail cache", new, records)
    new.stop()
    compare(site, "disk", new.start().ready(), records)


def shadow(site):
    source = start(site.nodes[1])
    records = compacted_source(site, source)
    node = start(site.nodes[2], f"--weir.shadow.of={source.address}")

    def content(broker):
        return [site.run("consume", topic, servers=broker.address).stdout for topic in records]

    until("the shadow has caught up", lambda: content(node) == content(source))
    node.stop()
    source.stop()
    site.weir("promote", "--execute", str(node.data))
    compare(site, "promoted", start(node), records)


def repair(site):
    node, topics = start(site.nodes[1]), TOPICS | {"gap-at-end": "kkkkk---"}
    create(site, node, topics)
    records = {topic: [r for r in read(node, topic) if r[1] != GAP.hex()] for topic in topics}
    node.stop()
    # The second repair widens the gaps of the first, which takes every other record.
    for pattern in (b"(?s)%s(.*?%s)" % (GAP, GAP), b"%s()" % GAP):
        for segment in node.data.glob("partitions/*/*.log"):
            segment.write_bytes(re.sub(pattern, GAP.upper() + rb"\1", segment.read_bytes()))
        site.weir("repair", "--execute", str(node.data))
    compare(site, "repaired", start(node), records)

    topic, end = "gap-at-end", len(topics["gap-at-end"])
    waiting = [Reader(site, name, node, topic, end + 1) for name in READERS]
    until(
        "the clients read", lambda: all(r.output.read_text() or r.process.poll() for r in waiting)
    )
    # The clients fetch at the gap several times before a record follows it.
    time.sleep(2)
    write(node, topic, "kk")
    appended = read(node, topic)
    assert [offset for offset, _, _ in appended[-2:]] == [end, end + 1], appended
    for reader in waiting:
        reader.expect("waiting at the gap", appended)
    compare(site, "appended", node, {topic: appended})


def tiered_source(site, *settings):
    """Returns a broker that has evicted the tiered topics, and the option that names its bucket."""
    (site.top / "bucket").mkdir()
    store = f"--weir.remote.storage.url=file://{site.top}/bucket"
    options = ["--weir.remote.object.bytes=4096", "--weir.remote.upload.interval.ms=200"]
    options += [
        "--remote.log.manager.task.interval.ms=100",
        "--log.retention.check.interval.ms=200",
    ]
    node = start(site.nodes[1], store, *options)
    create(site, node, TIERED_TOPICS, *TIERED, *settings)
    time.sleep(0.5)
    for topic in TIERED_TOPICS:
        # This record closes the last segment that has a future gap.
        write(node, topic, "k")

    def is_evicted():
        with suppress(FileNotFoundError):
            return all(GAP not in log.read_bytes() for log in node.data.glob("partitions/*/*.log"))

    until("the segments are evicted", is_evicted)
    return node, store


def compacted_bucket(site):
    node, _ = tiered_source(site, *COMPACTED)
    for topic in TIERED_TOPICS:
        until_compacted(node, topic)
    records = read_all(node, TIERED_TOPICS)
    node.stop()
    compare(site, "cold cache", node.start().ready(), records)
    compare(site, "warm cache", node, records)


def repaired_bucket(site):
    node, store = tiered_source(site)
    before = read_all(node, TIERED_TOPICS)
    node.stop()
    for path in list(site.top.glob("bucket/**/*.data")):
        # An object is lost if each of its values belongs to a future gap.
        if (data := path.read_bytes()).count(GAP) == data.count(b"v" * 300) > 0:
            path.unlink()
    site.weir("remote", "repair", "--execute", "--skip-lost", store)
    records = read_all(node.start().ready(), TIERED_TOPICS)
    for topic in TIERED_TOPICS:
        lost = {key for _, key, _ in set(before[topic]) - set(records[topic])}
        assert lost == {GAP.hex()}, f"{topic} lost the keys {lost}"
    node.stop()
    compare(site, "cold cache", node.start().ready(), records)
    compare(site, "warm cache", node, records)


def checked(scenario):
    def run(site):
        scenario(site)
        assert not FAILURES, f"{len(FAILURES)} cases failed"

    return run


if __name__ == "__main__":
    scenarios = (follower, shadow, repair, compacted_bucket, repaired_bucket)
    main({scenario.__name__: checked(scenario) for scenario in scenarios})
