"""A data set that uses every kind of stored state, written and checked with librdkafka."""

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic
from nodes import until

CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
# About half of these names have a negative hash, and therefore a legacy partition.
GROUPS = ["billing", "orders", "shipping", "analytics", "my-group", "payments", "audit"]
GROUPS += ["search-indexer", "fraud", "emails", "gruppe-ä", *(f"group{n}" for n in range(9))]
# Each of these transactional ids has an open transaction with an offset of the group of its name.
OPEN = ["my-group", "audit", "billing"]
PENDING_OFFSET = 77
TOPICS = {"orders": {}, "payments": {}, "latest": {"cleanup.policy": "compact"}}


def client(servers, **more):
    settings = {"bootstrap.servers": servers, "log_level": 0, "reconnect.backoff.max.ms": 300}
    # librdkafka may hang when it bootstraps again after all brokers were away.
    settings |= {"metadata.recovery.strategy": "none", "enable.metrics.push": False}
    return settings | {name.replace("_", "."): value for name, value in more.items()}


def produce(servers, topic, records, **settings):
    """Returns the errors of the records that were not acknowledged."""
    producer, errors = Producer(client(servers, **{"message_timeout_ms": 60_000} | settings)), []
    for partition, key, value in records:
        producer.produce(topic, value, key, partition, lambda error, _: errors.append(error))
    assert producer.flush(90) == 0
    return [error for error in errors if error]


def read(servers, topic, **settings):
    """Every committed record as (partition, key, value), in partition order."""
    consumer = Consumer(client(servers, **{"group_id": "reader"} | settings, enable_partition_eof=True))
    consumer.assign([TopicPartition(topic, partition, 0) for partition in range(3)])
    records, ended = [], set()

    def has_ended():
        for message in consumer.consume(1000, 0.1):
            if not message.error():
                records.append((message.partition(), message.key(), message.value()))
            elif message.error().code() == KafkaError._PARTITION_EOF:
                ended.add(message.partition())
        return len(ended) == 3

    until(f"{topic} is read", has_ended)
    consumer.close()
    return sorted(records, key=lambda record: record[0])


def committed(servers, partition=0):
    """The committed offset of each group in a partition of `orders`; it is negative if missing."""
    settings = client(servers, isolation_level="read_uncommitted")
    consumers = {group: Consumer(settings | {"group.id": group}) for group in GROUPS}
    asked = [TopicPartition("orders", partition)]
    offsets = {group: one.committed(asked, 60)[0].offset for group, one in consumers.items()}
    for consumer in consumers.values():
        consumer.close()
    return offsets


def settings_of(servers, topic):
    admin = AdminClient(client(servers))
    found = {}

    def is_known():
        (future,) = admin.describe_configs([ConfigResource("topic", topic)]).values()
        error = future.exception(60)
        # Another broker may have created the topic a moment ago.
        if error and error.args[0].code() == KafkaError.UNKNOWN_TOPIC_OR_PART:
            return False
        found.update({name: entry.value for name, entry in future.result().items()})
        return True

    until(f"the broker knows {topic}", is_known)
    return found


def retry(call):
    def attempt():
        try:
            call(10)
        except KafkaException as failure:
            if not failure.args[0].retriable():
                raise
            return False
        return True

    until(f"{call.__name__} succeeds", attempt)


class Dataset:
    """Writes the data set, and remembers what a cluster must return."""

    def __init__(self, servers, open_transactions=False):
        admin, kept = AdminClient(client(servers)), {"retention.ms": "-1"}
        topics = [NewTopic(name, 3, config=kept | config) for name, config in TOPICS.items()]
        for future in admin.create_topics(topics).values():
            future.result(60)
        self.records = {name: [] for name in TOPICS}
        for codec in CODECS:
            records = [(n % 3, None, f"{codec} {n} ".encode() * 9) for n in range(30)]
            self.append(servers, "orders", records, compression_type=codec)
        updates = [(n % 3, b"key %d" % (n % 6), b"%d" % n) for n in range(60)]
        self.append(servers, "latest", [*updates, (0, b"key 0", None)])
        self.offsets = {group: index + 1 for index, group in enumerate(GROUPS)}
        consumers = {group: Consumer(client(servers, group_id=group)) for group in GROUPS}
        for group, consumer in consumers.items():
            offset = TopicPartition("orders", 0, self.offsets[group])
            consumer.commit(offsets=[offset], asynchronous=False)
        retry(self.begin(servers, "shipping").commit_transaction)
        self.records["payments"].append((0, None, b"shipping"))
        retry(self.begin(servers, "fraud").abort_transaction)
        self.open = {name: self.begin(servers, name) for name in OPEN if open_transactions}
        for name, producer in self.open.items():
            offsets = [TopicPartition("orders", 1, PENDING_OFFSET)]
            metadata = consumers[name].consumer_group_metadata()
            producer.send_offsets_to_transaction(offsets, metadata, 60)
        for consumer in consumers.values():
            consumer.close()

    @staticmethod
    def begin(servers, name):
        producer = Producer(client(servers, transactional_id=name, transaction_timeout_ms=900_000))
        retry(producer.init_transactions)
        producer.begin_transaction()
        producer.produce("payments", name.encode(), partition=0)
        assert producer.flush(60) == 0
        return producer

    def append(self, servers, topic, records, **settings):
        assert produce(servers, topic, records, enable_idempotence=True, **settings) == []
        self.records[topic] += records

    def commit_open_transactions(self, servers):
        for name, producer in self.open.items():
            retry(producer.commit_transaction)
            self.records["payments"].append((0, None, name.encode()))
        self.open = {}

        def are_committed():
            offsets = committed(servers, partition=1)
            return all(offsets[name] == PENDING_OFFSET for name in OPEN)

        until("the transactions' offsets are committed", are_committed)

    def check(self, servers):
        for topic, records in self.records.items():
            found, expected = read(servers, topic), sorted(records, key=lambda one: one[0])
            if topic == "latest":
                # Compaction may have removed older values and the tombstone.
                found, expected = latest_values(found), latest_values(expected)
            assert found == expected, f"{topic}: {len(found)} records instead of {len(expected)}"
        assert committed(servers) == self.offsets, committed(servers)
        settings = settings_of(servers, "latest")
        assert (settings["cleanup.policy"], settings["retention.ms"]) == ("compact", "-1")


def latest_values(records):
    values = {key: value for _, key, value in records}
    return {key: value for key, value in values.items() if value is not None}
