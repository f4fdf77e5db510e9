"""A shadow of Apache Kafka: every record where Kafka has it, through kills of the shadow; then it goes on by itself.

    shadow.py KAFKA-ADDRESS WEIR DATA-DIR
"""
import os
import sys
import time
import urllib.request

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from ports import Server, free_port

OFTEN_COMPACTED = {"cleanup.policy": "compact", "segment.bytes": "1048576", "segment.ms": "1000",
                   "min.cleanable.dirty.ratio": "0.01", "max.compaction.lag.ms": "1000"}
TOPICS = {"plain": (3, {}), "compacted": (2, OFTEN_COMPACTED), "in-transactions": (2, {}), "trimmed": (1, {})}


class Weir(Server):
    """The program on a directory; stopped, killed, started again."""

    def __init__(self, program, directory, *settings):
        self.port, self.metrics = free_port(), free_port()
        self.address = f"127.0.0.1:{self.port}"
        super().__init__(1, directory + ".log",
                         [program, "serve", "--log.dirs", directory, "--listeners", self.address,
                          "--weir.metrics.listen", f"127.0.0.1:{self.metrics}", *settings])
        self.start().ready()

    def lag(self):
        with urllib.request.urlopen(f"http://127.0.0.1:{self.metrics}/metrics") as page:
            lines = page.read().decode().splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith("weir_shadow_lag_records "))


def write(address, count):
    """Records of all kinds, `count` times some."""
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"]:
        producer = Producer({"bootstrap.servers": address, "compression.codec": codec,
                             "enable.idempotence": True, "linger.ms": 5})
        for number in range(count * 20):
            producer.produce("plain", key=str(number % 50), value=f"{codec}-{number}" * 5, headers={"n": str(number)})
        for number in range(count * 100):
            producer.produce("compacted", key=str(number % 70), value=f"v{number}" * 20)
            if number % 500 == 0:
                producer.flush()
        for number in range(count * 10):
            producer.produce("trimmed", value=str(number))
        producer.flush()
    producer = Producer({"bootstrap.servers": address, "transactional.id": "writer"})
    producer.init_transactions(60)
    for number in range(count):
        producer.begin_transaction()
        for part in range(30):
            producer.produce("in-transactions", value=f"{number}-{part}")
        # An abort that overtakes AddPartitionsToTxn gets INVALID_TXN_STATE, also from Kafka.
        producer.flush()
        if number % 3 == 0:
            producer.abort_transaction(60)
        else:
            producer.commit_transaction(60)


def read(address, topic, partition, isolation="read_uncommitted"):
    """Every record of a partition, with all that is said of it."""
    consumer = Consumer({"bootstrap.servers": address, "group.id": "unused", "enable.auto.commit": False,
                         "enable.partition.eof": True, "isolation.level": isolation})
    consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING)])
    found, limit = [], time.time() + 60
    while time.time() < limit:
        for message in consumer.consume(1000, 1):
            if message.error() is None:
                found.append((message.offset(), message.timestamp(), message.key(), message.value(),
                              message.headers()))
            elif message.error().code() == KafkaError._PARTITION_EOF:
                consumer.close()
                return found
    sys.exit(f"{topic}-{partition} at {address} has no end after {len(found)} records")


def compare(kafka, weir):
    records = 0
    for topic, (partitions, _) in TOPICS.items():
        for partition in range(partitions):
            for isolation in ["read_uncommitted", "read_committed"]:
                there, here = (read(at, topic, partition, isolation) for at in [kafka, weir])
                if topic == "compacted":
                    # Each side compacts when it likes: what is left at last of each key is the same.
                    there, here = (sorted({record[2]: record for record in found}.values()) for found in [there, here])
                if there != here:
                    differing = next((pair for pair in zip(there, here) if pair[0] != pair[1]), None)
                    sys.exit(f"{topic}-{partition}: {len(there)} records and {len(here)} copied; first: {differing}")
                records += len(there)
    return records


def until_copied(shadow):
    limit = time.time() + 60
    while shadow.lag() > 0:
        assert time.time() < limit, f"it lags by {shadow.lag()}"
        time.sleep(0.2)
    # What was written since is seen with the next fetch.
    time.sleep(1)


def read_as_group(address, count):
    """Reads so many records of `plain` as a member, and commits; the first offset of each partition."""
    consumer = Consumer({"bootstrap.servers": address, "group.id": "readers", "auto.offset.reset": "earliest",
                         "enable.auto.commit": False})
    consumer.subscribe(["plain"])
    first, found, limit = {}, 0, time.time() + 60
    while found < count:
        assert time.time() < limit, f"{found} records for the group within a minute"
        for message in consumer.consume(100, 1):
            if message.error() is None:
                first.setdefault(message.partition(), message.offset())
                found += 1
    consumer.commit(asynchronous=False)
    committed = {p.partition: p.offset for p in consumer.committed([TopicPartition("plain", n) for n in range(3)])}
    consumer.close()
    return first, committed


def main(kafka, program, directory):
    admin = AdminClient({"bootstrap.servers": kafka})
    made = admin.create_topics([NewTopic(name, count, 1, config=config) for name, (count, config) in TOPICS.items()])
    for topic in made.values():
        topic.result()
    write(kafka, 40)
    for deleted in admin.delete_records([TopicPartition("trimmed", 0, 777)]).values():
        deleted.result()
    _, committed = read_as_group(kafka, 1000)
    shadow = Weir(program, directory, "--weir.shadow.of", kafka)
    for _ in range(3):
        write(kafka, 15)
        shadow.kill()
        shadow.start().ready()
    until_copied(shadow)
    print(f"    {compare(kafka, shadow.address)} records are where Kafka has them")
    shadow.stop()
    os.remove(os.path.join(directory, "copy-of"))
    alone = Weir(program, directory)
    first, _ = read_as_group(alone.address, 1000)
    expected = {partition: max(offset, 0) for partition, offset in committed.items()}
    assert all(expected[partition] == offset for partition, offset in first.items()), (first, committed)
    write(alone.address, 5)
    alone.stop()
    print("    its group and its transactional producer went on with the copy")


if __name__ == "__main__":
    main(*sys.argv[1:])
