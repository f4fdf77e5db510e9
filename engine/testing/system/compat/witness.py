"""Clients that record acknowledgements and verify them after the run."""

import contextlib
import ctypes
import json
import logging
import os
import re
import shutil
import subprocess
import tempfile
import threading
import time
from collections import deque

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

began = time.time()
# Which connections fail is what these clients are to get over, not what somebody reads.
QUIET = {"log_level": 0, "reconnect.backoff.max.ms": 500}


def say(text):
    print(f"{time.time() - began:6.1f} s  {text}", flush=True)


def until(what, attempt, within=60):
    """Tries again until the answer is true, and returns it."""
    deadline, last = time.time() + within, None
    while True:
        try:
            if found := attempt():
                return found
        except Exception as error:  # a broker that is just gone, a tool that was refused
            last = error
        assert time.time() < deadline, f"{what}: not within {within} s: {last}"
        time.sleep(0.2)


def add_brokers(client, servers):
    """librdkafka that is told of no broker may drop all, for good (its issue 5301): the same client gets its first addresses again."""
    # Python has no name for this call. The client's handle is the first field of its object.
    with open("/proc/self/maps") as maps:
        library = ctypes.CDLL(next(line.split()[-1] for line in maps if "/librdkafka" in line))
    library.rd_kafka_brokers_add(ctypes.c_void_p.from_address(id(client) + object.__basicsize__), servers.encode())


class Diary(logging.Logger):
    """The last that a client noted of brokers, metadata and its producer id, for who asks why it stands still."""

    # The address of a broker of Apache Kafka, if there is one. While all brokers are fenced its Metadata names none.
    kafka = None

    def __init__(self, of="broker,metadata,eos"):
        super().__init__("diary")
        self.lines, self.told_of_none_at = deque(maxlen=20000), None
        self.settings = {"logger": self, "log_level": 7, "debug": of}

    def handle(self, record):
        self.lines.append(f"{record.created - began:8.2f} {record.getMessage()}\n")
        if told := re.search(r"(\S+)/\w+: (\d+) brokers, \d+ topics", self.lines[-1]):
            self.told_of_none_at = time.time() if told.groups() == (self.kafka, "0") else None

    def remind(self, client, servers):
        """Only where Kafka has told it of no broker, and nobody anything since."""
        if self.told_of_none_at and time.time() > self.told_of_none_at + 5:
            self.told_of_none_at = None
            add_brokers(client, servers)
            say("Kafka has named no broker, and librdkafka has dropped all: it is told of them again")


class Writer(threading.Thread):
    """Writes numbers to each partition, one after the other, until it is told to end."""

    def __init__(self, servers, topic, count, rest=0.002):
        super().__init__(daemon=True)
        self.servers, self.topic, self.count, self.rest, self.ends = servers, topic, count, rest, False
        self.acknowledged = {partition: [] for partition in range(count)}
        self.failed, self.last, self.pause = [], time.time(), 0.0
        self.in_flight, self.diary = 5, Diary()

    def told(self, partition, number):
        def hear(error, message):
            if error:
                self.failed.append(str(error))
                return
            self.pause, self.last = max(self.pause, time.time() - self.last), time.time()
            self.acknowledged[partition].append((message.offset(), number))

        return hear

    def longest_pause(self):
        """In seconds, without an acknowledgement, since this was asked before."""
        pause, self.pause = max(self.pause, time.time() - self.last), 0.0
        return pause

    def run(self):
        settings = QUIET | self.diary.settings | {"bootstrap.servers": self.servers, "enable.idempotence": True, "linger.ms": 2}
        producer = Producer(settings | {"message.timeout.ms": 120000, "socket.timeout.ms": 10000, "max.in.flight": self.in_flight})
        number = 0
        while not self.ends:
            for partition in range(self.count):
                while True:
                    try:
                        producer.produce(self.topic, str(number).encode(), partition=partition, on_delivery=self.told(partition, number))
                        break
                    except BufferError:
                        producer.poll(0.1)
            number += 1
            producer.poll(0)
            self.diary.remind(producer, self.servers)
            time.sleep(self.rest)
        producer.flush(130)

    def written(self):
        return sum(map(len, self.acknowledged.values()))

    def goes_on(self, home):
        """Each partition takes records again. If not, what the client noted is left in the directory `home`."""
        before = {partition: len(records) for partition, records in self.acknowledged.items()}
        try:
            until(f"acknowledgements of {self.topic}", lambda: all(len(self.acknowledged[one]) > had for one, had in before.items()))
        except AssertionError:
            with open(os.path.join(home, f"{self.topic}-writer.log"), "w") as out:
                out.writelines([*self.diary.lines.copy(), native_stacks()])
            raise

    def check(self, read, what):
        """What was acknowledged is in what `read` finds, once, in its order; in the end nothing else is."""
        before = {partition: list(records) for partition, records in self.acknowledged.items()}
        found = read()
        assert not self.failed, f"{what}: {len(self.failed)} records were given up: {self.failed[:3]}"
        for partition, records in before.items():
            # Of what it sent again a producer may be told that it is there, and not where.
            there = set(found[partition]) | {(None, number) for _, number in found[partition]}
            lost = [one for one in records if one not in there]
            assert not lost, f"{what}: {self.topic}-{partition} lost {len(lost)} of {len(records)} acknowledged records: {lost[:3]}"
            numbers = [number for _, number in found[partition]]
            wrong = next((found[partition][max(due - 1, 0) : due + 2] for due, number in enumerate(numbers) if number != due), None)
            assert not wrong, f"{what}: {self.topic}-{partition} has records twice, or not in order; offsets and numbers: {wrong}"
            assert self.is_alive() or len(numbers) == len(records), (
                f"{what}: {self.topic}-{partition} has {len(numbers)} records and {len(records)} were acknowledged"
            )


class Keeper(threading.Thread):
    """Writes rising numbers under a few keys of a compacted topic."""

    KEYS = 50

    def __init__(self, servers, topic):
        super().__init__(daemon=True)
        self.servers, self.topic, self.ends, self.acknowledged = servers, topic, False, {}

    def told(self, error, message):
        if not error:
            self.acknowledged[int(message.key())] = int(message.value())

    def run(self):
        producer, number = Producer(QUIET | {"bootstrap.servers": self.servers, "enable.idempotence": True, "max.in.flight": 1}), 0
        while not self.ends:
            number += 1
            producer.produce(self.topic, str(number), key=str(number % self.KEYS), partition=0, on_delivery=self.told)
            producer.poll(0)
            time.sleep(0.05)
        producer.flush(130)

    def check(self, read):
        """Of each key the last number is there that was acknowledged, or a later one. Returns how many records are left."""
        before = dict(self.acknowledged)
        found = read()[0]
        last = {number % self.KEYS: number for _, number in found}
        lost = {key: number for key, number in before.items() if last.get(key, 0) < number}
        assert not lost, f"{self.topic} lost the last records of keys: {lost}"
        return len(found)


class Transactor(threading.Thread):
    """Writes each number to all partitions in a transaction, or to none."""

    def __init__(self, servers, topic, count):
        super().__init__(daemon=True)
        self.servers, self.topic, self.count, self.ends = servers, topic, count, False
        self.committed, self.aborted, self.unknown, self.begun, self.rest = set(), set(), set(), 0, 0.02
        self.diary = Diary("eos")

    def producer(self):
        while True:
            try:
                settings = {"bootstrap.servers": self.servers, "transactional.id": self.topic}
                producer = Producer(QUIET | self.diary.settings | settings | {"transaction.timeout.ms": 20000})
                self.begun += 1
                producer.init_transactions(60)
                return producer
            except KafkaException as error:
                say(f"a transactional producer begins anew: {error}")

    def run(self):
        producer, number = self.producer(), 0
        while not self.ends:
            number += 1
            time.sleep(self.rest)
            commits = number % 5 > 0
            try:
                producer.begin_transaction()
                for partition in range(self.count):
                    producer.produce(self.topic, str(number).encode(), partition=partition)
                if commits:
                    self.unknown.add(number)
                    producer.commit_transaction(60)
                    self.unknown.discard(number)
                    self.committed.add(number)
                else:
                    # Else nothing is sent, and the abort may find no transaction (librdkafka's issue 4849).
                    producer.flush(60)
                    producer.abort_transaction(60)
                    self.aborted.add(number)
            except KafkaException as error:
                if number not in self.unknown:
                    self.aborted.add(number)
                # Whether a commit that failed counts is seen in the end: everywhere or nowhere.
                with contextlib.suppress(KafkaException):
                    producer.poll(0)
                say(f"transaction {number}: {error}\n{''.join(list(self.diary.lines)[-40:])}")
                producer = self.producer()

    def check(self, read):
        """Transactions are whole or not there, and all that were committed are."""
        committed, aborted = set(self.committed), set(self.aborted)
        # A commit is answered once it is certain; it shows a moment later.
        time.sleep(1)
        found, deadline = read(), time.time() + 60
        while time.time() < deadline and any(committed - {number for _, number in one} for one in found.values()):
            found = read()
        # One may end while its partitions are read, one after the other.
        fewest = min(map(len, found.values())) if self.is_alive() else None
        seen = [[number for _, number in found[partition]][:fewest] for partition in range(self.count)]
        assert all(one == seen[0] for one in seen), "a transaction is torn"
        assert len(set(seen[0])) == len(seen[0]), "a transaction is there twice"
        lost = committed - set(seen[0])
        assert not lost, f"{len(lost)} committed transactions are lost: {sorted(lost)[:5]}"
        assert not aborted & set(seen[0]), "an aborted transaction is there"


def native_stacks():
    """Where each thread of this process is, if there is a gdb."""
    command = ["gdb", "-batch", "-p", str(os.getpid()), "-ex", "thread apply all backtrace 12"]
    if not shutil.which("gdb"):
        return ""
    # Into a file: nobody here reads a pipe while gdb has the process stopped.
    with tempfile.TemporaryFile("w+") as told:
        subprocess.run(command, stdout=told, stderr=subprocess.DEVNULL)
        told.seek(0)
        return "".join(line for line in told if line.startswith(("#", "Thread")))


class Worker(threading.Thread):
    """A member of a group: it commits how far it is, and never goes back behind that."""

    # librdkafka's own thread tells statistics each second, whatever brokers do; a commit may keep them from being heard for a minute.
    STANDS_STILL_AFTER = 75

    def __init__(self, servers, topic, protocol="classic"):
        super().__init__(daemon=True)
        self.protocol = protocol
        self.servers, self.topic, self.ends, self.committed, self.polled, self.wrong = servers, topic, False, {}, 0, []

    def run(self):
        """Where the client's threads wait for each other (librdkafka's issue 5476) another member takes its place."""
        while not self.ends:
            self.heard = time.time()
            member = threading.Thread(target=self.work, daemon=True)
            member.start()
            while member.is_alive() and time.time() < self.heard + self.STANDS_STILL_AFTER:
                member.join(1)
            if not member.is_alive():
                return
            stacks = native_stacks()
            if stacks and "pthread_rwlock" not in stacks:
                self.wrong.append(f"it stands still, and not for a lock of its own:\n{stacks}")
            say(f"librdkafka's {self.protocol} consumer stands still, and is replaced\n{stacks}")

    def work(self):
        settings = QUIET | {"bootstrap.servers": self.servers, "group.id": f"{self.protocol}-workers", "enable.auto.commit": False}
        settings |= {"session.timeout.ms": 10000} if self.protocol == "classic" else {"group.protocol": self.protocol}
        settings |= {"statistics.interval.ms": 1000, "stats_cb": lambda _: setattr(self, "heard", time.time())}
        consumer = self.consumer = Consumer(settings | {"auto.offset.reset": "earliest"})
        consumer.subscribe([self.topic])
        while not self.ends:
            message = consumer.poll(0.2)
            if message is None or message.error():
                continue
            partition, offset = message.partition(), message.offset()
            if offset < self.committed.get(partition, 0):
                self.wrong.append((partition, offset, self.committed[partition]))
            self.polled += 1
            if self.polled % 200 == 0:
                try:
                    consumer.commit(message, asynchronous=False)
                    self.committed[partition] = offset + 1
                except KafkaException:
                    pass  # It is committed with the next one.
        consumer.close()


def read(servers, topic, count, rack=None, near=None, within=60, start=0):
    """All that there was when this began, as (offset, number) by partition; in a `rack` until the broker `near` is the one that
    is read."""
    read_from = {}

    def told(statistics):
        for partition in json.loads(statistics)["topics"].get(topic, {}).get("partitions", {}).values():
            read_from[partition["partition"]] = partition["broker"]

    settings = {"bootstrap.servers": servers, "client.rack": rack or "", "statistics.interval.ms": 100, "stats_cb": told}
    # An end is told with an answer without records: among new ones, only to who does not wait for the next.
    settings |= QUIET | {"enable.partition.eof": True, "fetch.wait.max.ms": 2}
    settings |= {"group.id": "reader", "enable.auto.commit": False}
    consumer = Consumer(settings | {"isolation.level": "read_committed"})
    consumer.assign([TopicPartition(topic, partition, start) for partition in range(count)])
    found, ended = {partition: [] for partition in range(count)}, set()
    deadline = time.time() + within
    while len(ended) < count:
        assert time.time() < deadline, f"{topic} cannot be read to its end: only {ended}"
        for message in consumer.consume(10000, timeout=0.5):
            if message.error():
                if message.error().code() == -191:
                    ended.add(message.partition())
                continue
            found[message.partition()].append((message.offset(), int(message.value())))
    if near:
        def is_near():
            consumer.poll(0.1)
            return all(read_from.get(partition) == near for partition in range(count))
        until(f"{topic} read from broker {near}", is_near, 20)
    consumer.close()
    return found
