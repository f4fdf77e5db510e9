"""Compares the rates that real clients reach under the same quotas on Weir and on Apache Kafka.

Arguments: the directory of Kafka's jars, then the PLAINTEXT and SASL_PLAINTEXT addresses of Kafka,
then those of Weir. `cargo xtask quotas` starts the brokers. All cases run at the same time, each
with a quota of its own, and every client sends as fast as the broker allows.
"""

import itertools
import math
import os
import queue
import re
import socket
import struct
import subprocess
import sys
import tempfile
import threading
import time
import traceback
from collections import namedtuple
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from oauth import until

TOLERANCE = 0.10
MEASURED_S = 60
# A step of the preparation that takes longer hangs.
PATIENCE_S = 120
RECORD_BYTES = 1000
PARTITIONS = 4
# More than any case can consume before the measurement ends.
BACKLOG_RECORDS = 30_000
# The users and the password are those of scripts/src/compat/quotas.rs.
PASSWORD = "quota-secret"
# A loopback address that no other case connects from.
SOURCE_ADDRESS = "127.0.0.2"
TOOLS = "org.apache.kafka.tools."
PRODUCE, FETCH = "producer_byte_rate", "consumer_byte_rate"
MUTATIONS, CONNECTIONS = "controller_mutation_rate", "connection_creation_rate"

Broker = namedtuple("Broker", "name plaintext sasl")
# `fetch_bytes` is max.partition.fetch.bytes.
Case = namedtuple(
    "Case", "client quota limit entity_type entity connections fetch_bytes", defaults=(1, 16384)
)


def cases_of(client):
    return [
        Case(client, PRODUCE, 100_000, "clients", f"{client}-producer"),
        Case(client, PRODUCE, 150_000, "users", f"{client}-single"),
        Case(client, PRODUCE, 200_000, "users", f"{client}-shared", PARTITIONS),
        Case(client, FETCH, 100_000, "clients", f"{client}-consumer"),
        # With the default fetch size, one response uses up the allowance of all windows, and
        # Kafka delivers only half of the quota.
        Case(client, FETCH, 50_000, "clients", f"{client}-large-fetches", fetch_bytes=1048576),
        Case(client, FETCH, 150_000, "users", f"{client}-single"),
        Case(client, FETCH, 200_000, "users", f"{client}-shared", PARTITIONS),
        Case(client, MUTATIONS, 2, "clients", f"{client}-admin"),
    ]


CASES = [
    *cases_of("librdkafka"),
    *cases_of("java"),
    Case("socket", CONNECTIONS, 5, "ips", SOURCE_ADDRESS, 4),
]
FAILURES = queue.Queue()


def in_background(work, *args):
    def guarded():
        try:
            work(*args)
        except Exception:  # noqa: BLE001 - the main thread reports it
            FAILURES.put(f"{work.__name__} failed: {traceback.format_exc()}")

    threading.Thread(target=guarded, daemon=True).start()


def watch(seconds):
    """Waits, and raises the first failure of a client."""
    try:
        raise RuntimeError(FAILURES.get(timeout=seconds))
    except queue.Empty:
        pass


class Tools:
    """Kafka's tools in one JVM."""

    def __init__(self, libs):
        flags = ["-Xmx600m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Duser.language=en"]
        source = Path(__file__).resolve().with_name("ToolRunner.java")
        # The tools run in this directory, and find their properties files there.
        self.directory = tempfile.TemporaryDirectory()
        self.process = subprocess.Popen(
            ["java", *flags, "-cp", f"{libs}/*", source],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            cwd=self.directory.name,
        )
        self.readers = []
        in_background(self.dispatch)

    def dispatch(self):
        for line in self.process.stdout:
            job, _, text = line.rstrip("\n").partition(" ")
            self.readers[int(job)](text)
        raise RuntimeError("the JVM exited")

    def start(self, command, read_line):
        self.readers.append(read_line)
        print(len(self.readers) - 1, command, file=self.process.stdin, flush=True)

    def run(self, command):
        lines = []
        self.start(command, lines.append)
        until(f"{command} ends", lambda: watch(0) or "ended" in lines)
        return "\n".join(lines)


def set_quota(tools, broker, case):
    output = tools.run(
        f"{TOOLS}ConfigCommand --bootstrap-server {broker.plaintext} --alter "
        f"--entity-type {case.entity_type} --entity-name {case.entity} "
        f"--add-config {case.quota}={case.limit}"
    )
    if "Completed updating" not in output:
        raise RuntimeError(f"{broker.name} did not accept the quota of {case}: {output}")


def create_topics(broker):
    admin = AdminClient({"bootstrap.servers": broker.plaintext})
    topics = [NewTopic(name, PARTITIONS, 1) for name in ("produced", "backlog")]
    for created in admin.create_topics(topics).values():
        created.result(PATIENCE_S)
    producer = Producer({"bootstrap.servers": broker.plaintext, "batch.size": 16384})
    for number in range(BACKLOG_RECORDS):
        producer.produce("backlog", bytes(RECORD_BYTES), partition=number % PARTITIONS)
    if producer.flush(PATIENCE_S):
        raise RuntimeError(f"{broker.name} did not accept the backlog")


def client_settings(broker, case, connection):
    """The connections of a user have different client ids, so only the user joins them."""
    if case.entity_type == "clients":
        return {"bootstrap.servers": broker.plaintext, "client.id": case.entity}
    return {
        "bootstrap.servers": broker.sasl,
        "client.id": f"{case.entity}-{connection}",
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "PLAIN",
    }


def librdkafka_settings(broker, case, connection):
    settings = client_settings(broker, case, connection)
    if case.entity_type == "users":
        settings |= {"sasl.username": case.entity, "sasl.password": PASSWORD}
    return settings


def librdkafka_produce(broker, case, connection, count):
    def delivered(error, _record):
        if error:
            raise RuntimeError(f"{broker.name}, {case}: {error}")
        count(RECORD_BYTES)

    settings = {"batch.size": 16384, "queue.buffering.max.messages": 64, "on_delivery": delivered}
    producer = Producer(librdkafka_settings(broker, case, connection) | settings)
    while True:
        try:
            producer.produce("produced", bytes(RECORD_BYTES), partition=connection)
        except BufferError:
            producer.poll(1)


def librdkafka_consume(broker, case, connection, count):
    settings = {
        "group.id": "unused",
        "enable.auto.commit": False,
        "max.partition.fetch.bytes": case.fetch_bytes,
    }
    consumer = Consumer(librdkafka_settings(broker, case, connection) | settings)
    consumer.assign([TopicPartition("backlog", number, 0) for number in range(PARTITIONS)])
    while True:
        record = consumer.poll(1)
        if record is None:
            continue
        if record.error():
            raise RuntimeError(f"{broker.name}, {case}: {record.error()}")
        count(len(record))


def librdkafka_create(broker, case, connection, count):
    admin = AdminClient(librdkafka_settings(broker, case, connection))
    for number in itertools.count():
        topic = NewTopic(f"{case.entity}-{number}", PARTITIONS, 1)
        for created in admin.create_topics([topic]).values():
            created.result()
        count(PARTITIONS)


def connect(broker, case, _connection, count):
    """Counts the connections on which the broker responds to ApiVersions."""
    host, port = broker.plaintext.split(":")
    request = struct.pack(">ihhih", 10, 18, 0, 1, -1)
    while True:
        with socket.create_connection((host, port), PATIENCE_S, (case.entity, 0)) as stream:
            try:
                stream.sendall(request)
                if stream.recv(4096):
                    count(1)
            except ConnectionError:
                pass  # The broker closes a connection that exceeds the quota.
        time.sleep(0.02)


def java_command(tools, broker, case, connection):
    settings = client_settings(broker, case, connection)
    address = settings.pop("bootstrap.servers")
    if case.quota == MUTATIONS:
        return f"ToolRunner$TopicCreator {address} {case.entity} {PARTITIONS}"
    if case.entity_type == "users":
        settings["sasl.jaas.config"] = (
            "org.apache.kafka.common.security.plain.PlainLoginModule required "
            f'username="{case.entity}" password="{PASSWORD}";'
        )
    common = f"--bootstrap-server {address} --num-records 1000000 --reporting-interval 1"
    if case.quota == PRODUCE:
        tool = f"ProducerPerformance --topic produced --throughput -1 --record-size {RECORD_BYTES}"
        settings["buffer.memory"] = 131072
    else:
        tool = (
            f"ConsumerPerformance --topic backlog --group {settings['client.id']} "
            f"--fetch-size {case.fetch_bytes} --show-detailed-stats --timeout {PATIENCE_S * 1000}"
        )
    file = Path(tools.directory.name, f"{len(tools.readers)}.properties")
    file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    return f"{TOOLS}{tool} {common} --command-config {file.name}"


def java_reader(broker, case, count):
    """Returns the function that counts what a tool's progress lines report."""
    consumed = 0

    def read_line(line):
        nonlocal consumed
        if line == "ended":
            raise RuntimeError(f"{broker.name}, {case}: the tool ended early")
        if line == "created":
            count(PARTITIONS)
        elif sent := re.match(r"(\d+) records sent", line):
            count(int(sent[1]) * RECORD_BYTES)
        elif total := re.match(r"[\d: -]+, \d+, [^,]+, [^,]+, (\d+),", line):
            count((int(total[1]) - consumed) * RECORD_BYTES)
            consumed = int(total[1])

    return read_line


def start_client(tools, broker, case, connection):
    """Returns the list to which the client appends the time and the amount of its progress."""
    events = []

    def count(amount):
        events.append((time.monotonic(), amount))

    if case.client == "java":
        tools.start(java_command(tools, broker, case, connection), java_reader(broker, case, count))
    else:
        work = {
            PRODUCE: librdkafka_produce,
            FETCH: librdkafka_consume,
            MUTATIONS: librdkafka_create,
            CONNECTIONS: connect,
        }
        in_background(work[case.quota], broker, case, connection, count)
    return events


def sustained_rate(events, start):
    """The mean rate during the measurement, weighted with a Hann window.

    A sampled rate allows a burst of ten seconds' quota at the start, and again whenever the sample
    with the last burst expires. A plain mean over a minute would vary by a sixth with the number of
    bursts that it includes. A weight that falls to zero at both ends reduces that to about 1%.
    """
    weighted = sum(
        amount * math.sin(math.pi * (at - start) / MEASURED_S) ** 2
        for at, amount in events
        if start <= at <= start + MEASURED_S
    )
    return weighted / (MEASURED_S / 2)


def measure(tools, brokers):
    """Returns the rate of each pair of a broker and a case."""
    for broker in brokers:
        create_topics(broker)
        for case in CASES:
            set_quota(tools, broker, case)
    clients = {
        (broker, case): [start_client(tools, broker, case, n) for n in range(case.connections)]
        for case in CASES
        for broker in brokers
    }
    for (broker, case), connections in clients.items():
        until(f"{case} runs on {broker.name}", lambda own=connections: watch(0) or any(own))
    start = time.monotonic()
    watch(MEASURED_S)
    return {
        pair: sum(sustained_rate(events, start) for events in connections)
        for pair, connections in clients.items()
    }


def report(rates, kafka, weir):
    """Prints the table, and returns the number of cases that failed."""
    row = "{:<11}{:<25}{:<33}{:>11}{:>8}{:>8}{:>8}{:>11}  {}".format
    head = ("client", "quota", "entity", "connections", "limit", "Kafka", "Weir", "difference")
    print(row(*head, "verdict"))
    failed = 0
    for case in CASES:
        expected, reached = rates[kafka, case], rates[weir, case]
        difference = reached / expected - 1 if expected else math.inf
        verdict = "ok" if abs(difference) <= TOLERANCE else "DIFFERS"
        # Two clients that stall, or that no quota slows down, could also agree.
        if not 0.25 <= expected / case.limit <= 1.5:
            verdict = "INVALID: the quota did not determine the rate on Kafka"
        failed += verdict != "ok"
        digits = 0 if case.limit >= 1000 else 2
        figures = (f"{expected:.{digits}f}", f"{reached:.{digits}f}", f"{difference:+.1%}")
        entity = f"{case.entity_type}/{case.entity}"
        print(row(case.client, case.quota, entity, case.connections, case.limit, *figures, verdict))
    print("Rates are per second. Byte rates count record values, and quotas also count headers.")
    return failed


def main():
    kafka, weir = Broker("Kafka", *sys.argv[2:4]), Broker("Weir", *sys.argv[4:6])
    tools = Tools(sys.argv[1])
    try:
        failed = report(measure(tools, [kafka, weir]), kafka, weir)
    finally:
        tools.process.kill()
        tools.directory.cleanup()
    if failed:
        raise RuntimeError(f"{failed} of {len(CASES)} cases failed")


if __name__ == "__main__":
    status = 1
    try:
        main()
        status = 0
    except RuntimeError as failure:
        print(f"quotas.py: {failure}", file=sys.stderr)
    except Exception:  # noqa: BLE001 - it is printed, and the exit status reports it
        traceback.print_exc()
    sys.stdout.flush()
    # An orderly exit would wait for the throttled clients.
    os._exit(status)
