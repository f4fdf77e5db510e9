"""Three brokers tier to SeaweedFS under load, through crashes, a lost disk and a restore."""

import re
import threading
import time
from itertools import count

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from dataset import client, produce, read, retry, settings_of
from nodes import free_port, until
from runner import main
from seaweedfs import HTTP, SeaweedFs

MIB = 1 << 20
TOPICS = ("events", "payments")
TIERED = {"remote.storage.enable": "true", "retention.ms": "-1", "local.retention.ms": "1000"}
TIERED |= {"segment.bytes": str(MIB)}
FAST = {"remote.log.manager.task.interval.ms": 200, "log.retention.check.interval.ms": 200}
FAST |= {"weir.remote.upload.interval.ms": 2000, "weir.remote.snapshot.interval.ms": 1000}
GROUP, GROUP_OFFSET = "billing", 42


def configure(site, node, store, voters):
    """Writes the node's file. Without voters, the node is a standalone broker."""
    node.metrics, node.file = f"127.0.0.1:{free_port()}", site.top / f"server-{node.id}.properties"
    lines = store.settings() | FAST
    lines |= {"node.id": node.id, "log.dirs": node.data, "weir.metrics.listen": node.metrics}
    lines |= {"listeners": f"PLAINTEXT://{node.address}"}
    if voters:
        lines["listeners"] += f",CONTROLLER://{node.controller}"
        lines["controller.quorum.bootstrap.servers"] = ",".join(one.controller for one in voters)
        lines |= {"process.roles": "broker,controller"}
        lines |= {"default.replication.factor": 3, "min.insync.replicas": 2}
    node.file.write_text("".join(f"{name}={value}\n" for name, value in lines.items()))
    return str(node.file)


def metric(nodes, series):
    """The sum over these nodes of the series whose names and labels start with `series`."""
    urls = [f"http://{node.metrics}/metrics{path}" for node in nodes for path in ("", "/groups")]
    pages = (HTTP.open(url, timeout=30).read() for url in urls)
    lines = [line for page in pages for line in page.decode().splitlines()]
    return sum(float(line.split()[-1]) for line in lines if line.startswith(series))


class Writers:
    """An idempotent and a transactional producer, and the records that a consumer must receive."""

    def __init__(self, servers):
        self.servers, self.stopping, self.failures = servers, threading.Event(), []
        self.records, self.aborts = {topic: [] for topic in TOPICS}, 0
        jobs = (self.write_events, self.write_payments)
        self.threads = [threading.Thread(target=self.run, args=[job], daemon=True) for job in jobs]
        for thread in self.threads:
            thread.start()

    def run(self, job):
        try:
            job()
        except Exception as failure:  # noqa: BLE001
            self.failures.append(failure)

    def rounds(self):
        """Yields 90 new records of 3 kB for three partitions, twice a second at most."""
        for first in count(0, 90):
            if self.stopping.wait(0.5):
                return
            yield [(n % 3, None, b"%09d " % n * 300) for n in range(first, first + 90)]

    def write_events(self):
        producer = Producer(client(self.servers, enable_idempotence=True))
        for records in self.rounds():
            for partition, key, value in records:
                producer.produce("events", value, key, partition, self.on_delivery)
            assert producer.flush(90) == 0, "events were not acknowledged"
            self.records["events"] += records

    def on_delivery(self, error, _):
        if error:
            self.failures.append(error)

    def write_payments(self):
        producer = Producer(client(self.servers, transactional_id="payments"))
        retry(producer.init_transactions)
        for number, records in enumerate(self.rounds()):
            producer.begin_transaction()
            try:
                for partition, key, value in records:
                    producer.produce("payments", value, key, partition)
                # An abort would discard the records that the client has not sent yet.
                producer.flush(90)
                if number % 4:
                    retry(producer.commit_transaction)
                    self.records["payments"] += records
                    continue
            except KafkaException as failure:
                if not failure.args[0].txn_requires_abort():
                    raise
            retry(producer.abort_transaction)
            self.aborts += 1

    def advance(self, records=180):
        """Waits until this many more records of each topic are acknowledged."""
        goals = {topic: len(written) + records for topic, written in self.records.items()}

        def is_reached():
            assert not self.failures, self.failures
            return all(len(self.records[topic]) >= goal for topic, goal in goals.items())

        until("the producers advance", is_reached)

    def stop(self):
        self.stopping.set()
        for thread in self.threads:
            thread.join()
        assert not self.failures and self.aborts, self.failures


def verify(nodes, records):
    """Reads every committed record from offset 0. Most of them must come from the store."""
    servers, downloads = (
        ",".join(n.address for n in nodes),
        'weir_remote_bytes_total{operation="get"',
    )
    before = metric(nodes, downloads)
    for topic, written in records.items():
        found, expected = read(servers, topic), sorted(written, key=lambda record: record[0])
        assert found == expected, f"{topic} differs: {len(found)} records, {len(expected)} expected"
    total = sum(len(value) for written in records.values() for _, _, value in written)
    downloaded = metric(nodes, downloads) - before
    assert downloaded > total / 2, f"only {downloaded} of {total} bytes came from the store"
    print(f"        verified {total / MIB:.0f} MiB, with {downloaded / MIB:.0f} MiB from the store")


def local_bytes(nodes):
    return sum(metric(nodes, f'weir_partition_bytes{{topic="{topic}"') for topic in TOPICS)


def until_tiered(nodes):
    """Waits until each of the six replicas of a node has little more than its active segment."""
    until("old segments are evicted", lambda: all(local_bytes([n]) < 8 * MIB for n in nodes))


def inject_faults(site, nodes, store, writers):
    writers.advance(1350)
    for node in nodes:
        node.kill()
        writers.advance()
        node.start().ready()
        site.until_replicated()
    store.kill()
    before = local_bytes(nodes)
    writers.advance(720)
    assert local_bytes(nodes) > before, "the brokers did not keep the records of the outage"
    assert metric(nodes, 'weir_remote_partitions_stalled{reason="store"') > 0
    nodes[0].kill()
    nodes[0].start().ready()
    store.start()
    site.until_replicated()
    until_tiered(nodes)
    nodes[1].kill()
    nodes[1].wipe()
    writers.advance()
    nodes[1].start().ready()
    site.weir("cluster", "restart-check", str(nodes[2].id), "--wait")
    site.until_replicated()
    assert metric([nodes[1]], "weir_remote_bootstraps_total") >= 6
    # The wiped broker leads again, with the producer state that it took from the bucket.
    site.weir("cluster", "elect-leaders")
    writers.advance()


def committed_offset(servers):
    consumer = Consumer(client(servers, group_id=GROUP))
    offset = consumer.committed([TopicPartition("events", 0)], 60)[0].offset
    consumer.close()
    return offset


def restore(site, store, records):
    node = site.nodes[4]
    file = configure(site, node, store, [])
    report = site.weir("remote", "check", file, "--deep") + site.weir("remote", "restore", file)
    print(re.sub(r"(?m)^", "        ", report.strip()))
    assert store.secret not in report
    node.start(file).ready()
    verify([node], records)
    assert committed_offset(node.address) == GROUP_OFFSET
    assert TIERED.items() <= settings_of(node.address, "payments").items()
    added = [(partition, None, b"after the restore") for partition in range(3)]
    assert produce(node.address, "events", added, enable_idempotence=True) == []
    assert [record for record in read(node.address, "events") if record in added] == added


def crashes_and_restore(site):
    with SeaweedFs(site.top) as store:
        nodes = [site.nodes[number] for number in (1, 2, 3)]
        for node in [node.start(configure(site, node, store, nodes)) for node in nodes]:
            node.ready()
        servers = site.servers()
        admin = AdminClient(client(servers))
        for future in admin.create_topics([NewTopic(t, 3, config=TIERED) for t in TOPICS]).values():
            future.result(60)
        writers = Writers(servers)
        writers.advance()
        consumer = Consumer(client(servers, group_id=GROUP))
        consumer.commit(offsets=[TopicPartition("events", 0, GROUP_OFFSET)], asynchronous=False)
        consumer.close()
        inject_faults(site, nodes, store, writers)
        writers.stop()
        until_tiered(nodes)
        verify(nodes, writers.records)
        # The gauge changes only when a broker looks for uploads, which it must do after the load.
        time.sleep(1)
        until("all is uploaded", lambda: metric(nodes, "weir_remote_upload_lag_bytes") == 0)
        uploaded = time.time()
        age = "weir_remote_cut_age_seconds"
        until("the cut follows", lambda: time.time() - metric(nodes[:1], age) > uploaded)
        for node in nodes:
            node.kill()
            node.wipe()
        restore(site, store, writers.records)
        assert not any(store.secret in node.log.read_text() for node in site.nodes.values())


if __name__ == "__main__":
    main({"crashes_and_restore": crashes_and_restore})
