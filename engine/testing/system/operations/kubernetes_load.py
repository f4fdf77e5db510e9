"""A steady librdkafka load whose records must each be stored once and in order."""

import threading
from contextlib import contextmanager

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from dataset import client
from nodes import until

TOPIC, PARTITIONS = "orders", 6


class Load:
    def __init__(self, release):
        self.release, self.sent, self.next, self.errors = release, 0, [], []
        release.weir("topic", "create", TOPIC, "--partitions", str(PARTITIONS))

    @contextmanager
    def running(self, security=None):
        """Writes during the block. It then verifies all records, also those of earlier blocks."""
        settings = client(self.release.bootstrap) | (security or {})
        producer = Producer(settings | {"enable.idempotence": True, "message.timeout.ms": 0})
        stopped = threading.Event()

        def write():
            while not stopped.wait(0.05):
                partition = self.sent % PARTITIONS
                producer.produce(TOPIC, b"%d" % self.sent, None, partition, self.on_delivery)
                self.sent += 1
                producer.poll(0)

        self.next = [self.sent] * PARTITIONS
        writer = threading.Thread(target=write, daemon=True)
        writer.start()
        self.assert_available()
        yield self
        self.assert_available()
        stopped.set()
        writer.join()
        assert producer.flush(120) == 0 and not self.errors, self.errors[:3]
        expected = [list(range(first, self.sent, PARTITIONS)) for first in range(PARTITIONS)]
        assert read(settings) == expected, "records are lost, duplicated or reordered"
        print(f"      {self.sent} records are verified")

    def on_delivery(self, error, message):
        if error:
            self.errors.append(error)
        else:
            self.next[message.partition()] = int(message.value()) + 1

    def assert_available(self):
        """Waits until every partition has acknowledged a record that was sent after this call."""
        sent = self.sent
        until("every partition takes writes", lambda: self.errors or min(self.next) > sent + 1)
        assert not self.errors, self.errors[:3]


def read(settings):
    options = {"group.id": "reader", "enable.auto.commit": False, "enable.partition.eof": True}
    consumer = Consumer(settings | options)
    consumer.assign([TopicPartition(TOPIC, partition, 0) for partition in range(PARTITIONS)])
    records, ended = [[] for _ in range(PARTITIONS)], set()

    def has_ended():
        for message in consumer.consume(10_000, 0.1):
            if not message.error():
                records[message.partition()].append(int(message.value()))
            elif message.error().code() == KafkaError._PARTITION_EOF:
                ended.add(message.partition())
        return len(ended) == PARTITIONS

    until("the topic is read", has_ended)
    consumer.close()
    return records


def assert_rejected(server, security, reason):
    errors = []
    producer = Producer(client(server) | security, error_cb=errors.append)
    producer.produce(TOPIC, b"intruder")
    until(f"{server} reports: {reason}", lambda: producer.poll(0) and reason in str(errors))
    producer.purge()
