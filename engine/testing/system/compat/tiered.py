"""Moves a tiered partition from Apache Kafka to Weir and back, and compares its batches.

Arguments: the weir program, an empty directory, and Kafka's class path with its test fixtures.
Kafka is broker 1 and the controller. Weir is broker 5 with a store, and broker 6 without one.
"""

import atexit
import json
import struct
import subprocess
import sys
from pathlib import Path

from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from members import exchange
from ports import free_port
from witness import read, say, until

WEIR, HOME, CLASSES = sys.argv[1], Path(sys.argv[2]), sys.argv[3]
PORTS = {node: free_port() for node in (1, 5, 6)}
KAFKA, CONTROLLER = f"127.0.0.1:{PORTS[1]}", f"127.0.0.1:{free_port()}"
TOPIC = "tiered"
EARLIEST, EARLIEST_LOCAL = -2, -4
BATCH_RECORDS = 100
AS_CONSUMER = "fetching them as a consumer"

KAFKA_SETTINGS = f"""
process.roles=broker,controller
node.id=1
controller.quorum.voters=1@{CONTROLLER}
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://{KAFKA},CONTROLLER://{CONTROLLER}
log.dirs={HOME}/kafka
offsets.topic.replication.factor=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=1
log.initial.task.delay.ms=0
log.retention.check.interval.ms=500
remote.log.storage.system.enable=true
remote.log.manager.task.interval.ms=500
remote.log.storage.manager.class.name=org.apache.kafka.server.log.remote.storage.LocalTieredStorage
rsm.config.dir={HOME}/kafka-remote
remote.log.metadata.manager.listener.name=PLAINTEXT
rlmm.config.remote.log.metadata.topic.replication.factor=1
rlmm.config.remote.log.metadata.topic.min.isr=1
rlmm.config.remote.log.metadata.topic.num.partitions=1
"""


def start(name, command):
    with open(HOME / f"{name}.log", "a") as log:
        process = subprocess.Popen(command, stdout=log, stderr=log)
    atexit.register(lambda: (process.kill(), process.wait()))


def start_kafka():
    settings = HOME / "server.properties"
    settings.write_text(KAFKA_SETTINGS)
    (HOME / "kafka-remote").mkdir()
    java = ["java", "-Xmx700M", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", CLASSES]
    tool = ["kafka.tools.StorageTool", "format", "-t", "MkU3OEVBNTcwNTJENDM2Qg", "-c", settings]
    subprocess.run(java + tool, check=True, capture_output=True)
    start("kafka", [*java, "kafka.Kafka", settings])


def start_weir(node, *more):
    settings = {
        "process.roles": "broker",
        "node.id": node,
        "controller.quorum.bootstrap.servers": CONTROLLER,
        "listeners": f"127.0.0.1:{PORTS[node]}",
        "log.dirs": HOME / f"weir-{node}",
        "log.retention.check.interval.ms": 500,
        "remote.log.manager.task.interval.ms": 200,
        "transaction.state.log.num.partitions": 1,
    }
    flags = [f"--{name}={value}" for name, value in settings.items()]
    start(f"weir-{node}", [WEIR, "serve", *flags, *more])


def admin():
    return AdminClient({"bootstrap.servers": KAFKA, "log_level": 0})


def request_head(key, version):
    return struct.pack(">hhih", key, version, 1, -1)


def offset_at(node, timestamp):
    """Sends ListOffsets 8 for the partition."""
    topic = bytes([2, len(TOPIC) + 1]) + TOPIC.encode()
    partition = struct.pack(">biiq", 2, 0, -1, timestamp) + bytes(3)
    request = request_head(2, 8) + struct.pack(">bib", 0, -1, 0) + topic + partition
    error, _, offset = struct.unpack_from(">hqq", exchange(PORTS[node], request), 14 + len(topic))
    assert error == 0, f"ListOffsets at broker {node}: error {error}"
    return offset


def batches(node):
    """Returns the bytes of every batch that the leader serves, using Fetch 4."""
    topic = struct.pack(">ih", 1, len(TOPIC)) + TOPIC.encode() + struct.pack(">ii", 1, 0)
    head = request_head(1, 4) + struct.pack(">iiiib", -1, 500, 1, 1 << 22, 0) + topic
    found, offset = [], offset_at(node, EARLIEST)

    def fetch():
        response = exchange(PORTS[node], head + struct.pack(">qi", offset, 1 << 22))
        error, _, _, aborted, _ = struct.unpack_from(">hqqii", response, 8 + len(topic))
        assert error == 0 and aborted <= 0, f"Fetch {offset} at broker {node}: error {error}"
        return response[34 + len(topic) :]

    end = offset_at(node, -1)
    while offset < end:
        rest = until(f"the batch at offset {offset} of broker {node}", fetch)
        while len(rest) >= 27:
            base, length = struct.unpack_from(">qi", rest)
            if len(rest) < 12 + length:
                break
            offset = base + struct.unpack_from(">i", rest, 23)[0] + 1
            found.append(rest[: 12 + length])
            rest = rest[12 + length :]
    return found


def write(committed, transactions):
    """Writes transactions of 100 kB, aborts every third, and notes the committed numbers."""
    producer = Producer({"bootstrap.servers": KAFKA, "transactional.id": "writer", "log_level": 0})
    producer.init_transactions(60)
    for transaction in transactions:
        numbers = range(transaction * BATCH_RECORDS, (transaction + 1) * BATCH_RECORDS)
        producer.begin_transaction()
        for number in numbers:
            producer.produce(TOPIC, f"{number:01000}")
        assert producer.flush(60) == 0
        if transaction % 3 == 1:
            producer.abort_transaction(60)
        else:
            producer.commit_transaction(60)
            committed.extend(numbers)


def move(node):
    """Makes one broker the only replica, and waits until it leads."""
    plan = HOME / "plan.json"
    partition = {"topic": TOPIC, "partition": 0, "replicas": [node]}
    plan.write_text(json.dumps({"version": 1, "partitions": [partition]}))
    command = [WEIR, "cluster", "-b", KAFKA, "reassign", "execute", plan]
    subprocess.run(command, check=True, capture_output=True, timeout=60)

    def has_moved():
        now = admin().list_topics(TOPIC, timeout=10).topics[TOPIC].partitions[0]
        return (now.leader, now.replicas) == (node, [node]) and offset_at(node, -1) > 0

    until(f"the move to broker {node}", has_moved, 120)


def await_eviction(node):
    """Waits until at least half of the log is only in remote storage."""
    until(
        f"the eviction at broker {node}",
        lambda: offset_at(node, EARLIEST_LOCAL) > offset_at(node, -1) // 2,
        180,
    )


def settled_batches(node):
    """Returns the batches once the last transaction marker has arrived."""

    def ending_in_a_marker():
        found = batches(node)
        return found[-1][22] & 0x20 and found

    return until("the last marker", ending_in_a_marker)


def compare(node, expected, committed):
    found = batches(node)
    assert found == expected, f"broker {node} has {len(found)} other batches, not {len(expected)}"
    start_offset = offset_at(node, EARLIEST)
    numbers = [number for _, number in read(KAFKA, TOPIC, 1, start=start_offset)[0]]
    assert numbers == committed, f"broker {node} has {len(numbers)} of {len(committed)} records"
    say(f"broker {node} has the same {len(found)} batches from offset {start_offset} on")


def log_of(node):
    return (HOME / f"weir-{node}.log").read_text()


def main():
    start_kafka()
    until("Kafka", lambda: admin().list_topics(timeout=5).brokers, 120)
    settings = {
        "remote.storage.enable": "true",
        "segment.bytes": "1048576",
        "local.retention.bytes": "1",
    }
    client, committed = admin(), []
    topic = NewTopic(TOPIC, 1, replica_assignment=[[1]], config=settings)
    client.create_topics([topic])[TOPIC].result(60)
    write(committed, range(60))
    await_eviction(1)
    start_weir(5, f"--weir.remote.storage.url=file://{HOME}/bucket")
    start_weir(6)
    until("all brokers", lambda: len(admin().list_topics(timeout=10).brokers) == 3)

    expected = settled_batches(1)
    move(5)
    assert AS_CONSUMER in log_of(5)
    compare(5, expected, committed)
    write(committed, range(60, 90))
    await_eviction(5)
    before, expected = expected, settled_batches(5)
    assert expected[: len(before)] == before
    move(1)
    compare(1, expected, committed)

    # The new replica must also skip to a log start offset that lies in remote storage.
    await_eviction(1)
    start_offset = BATCH_RECORDS + 1
    for deletion in client.delete_records([TopicPartition(TOPIC, 0, start_offset)]).values():
        deletion.result(60)
    expected = batches(1)
    move(6)
    assert AS_CONSUMER in log_of(6) and log_of(6).count("has no object store") == 1
    assert offset_at(6, EARLIEST_LOCAL) == start_offset
    compare(6, expected, committed[BATCH_RECORDS:])


main()
