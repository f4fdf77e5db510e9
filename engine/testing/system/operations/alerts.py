"""Causes the conditions of the alert rules on real nodes, and sees each alert fire and clear."""

import os
import signal
import subprocess
import threading
from contextlib import contextmanager
from pathlib import Path

from alert_cases import synthetic_series
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import NewTopic
from deployment import PLAIN, Deployment, error_of
from nodes import free_port, until
from prometheus import Prometheus
from runner import main

MIB = 1 << 20
ALICE = ("alice", "alice-secret")


def start(site, number, settings, *, voters=(), roles="broker,controller"):
    """Starts a node without waiting for it. A broker also gets a SASL_SSL listener."""
    node = site.nodes[number]
    node.metrics, node.secure = (f"127.0.0.1:{free_port()}" for _ in range(2))
    listeners = [f"PLAINTEXT://{node.address}", f"SASL_SSL://{node.secure}"] * ("broker" in roles)
    lines = {
        "node.id": number,
        "log.dirs": node.data,
        "weir.metrics.listen": node.metrics,
        "weir.journal.bytes": 24 * MIB,
        "auto.create.topics.enable": "false",
        "group.initial.rebalance.delay.ms": 0,
        "ssl.keystore.location": site.top / "node.pem",
        "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.sasl_ssl.plain.sasl.jaas.config": f'{PLAIN} user_alice="{ALICE[1]}";',
    }
    if voters:
        listeners += [f"CONTROLLER://{node.controller}"] * ("controller" in roles)
        quorum = ",".join(site.nodes[voter].controller for voter in voters)
        protocols = "PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,CONTROLLER:PLAINTEXT"
        lines |= {"listener.security.protocol.map": protocols}
        lines |= {"process.roles": roles, "controller.quorum.bootstrap.servers": quorum}
    lines |= {"listeners": ",".join(listeners)} | settings
    file = site.top / f"server-{number}.properties"
    file.write_text("".join(f"{name}={value}\n" for name, value in lines.items()))
    return node.start("--config", str(file))


def issue_certificate(site, days):
    line = f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days {days}"
    line += " -subj /CN=node -addext subjectAltName=IP:127.0.0.1 -keyout new.key -out ca.crt"
    deployment = Deployment(site)
    deployment.shell(line)
    pem = f"{deployment.read('new.key')}\n{deployment.read('ca.crt')}\n"
    (site.top / "new.pem").write_text(pem)
    (site.top / "new.pem").replace(site.top / "node.pem")


def client(node):
    return {"bootstrap.servers": node.address, "log_level": 0}


def authenticates(site, node, login):
    port = node.secure.split(":")[1]
    deployment = Deployment(site)
    settings = deployment.client(port, "SASL_SSL", login) | {"bootstrap.servers": node.secure}
    return deployment.run(settings, "topic", "list").returncode == 0


def create_topic(site, node, name, replicas, min_isr=1):
    """`replicas` has the brokers of each partition."""
    config = {"min.insync.replicas": str(min_isr)}
    topic = NewTopic(name, len(replicas), replica_assignment=replicas, config=config)
    admin = Deployment(site).admin(client(node))
    assert error_of(admin.create_topics([topic])) is None


def send(producer, topic, values, partition=0):
    """Returns the names of the errors."""
    errors = []
    for value in values:
        producer.produce(topic, value, None, partition, lambda error, _: errors.append(error))
    assert producer.flush(90) == 0
    return {error.name() for error in errors if error}


@contextmanager
def repeating(*actions):
    """Repeats each action in a thread of its own, and fails if one of them raises an error."""
    stop, finished = threading.Event(), []

    def repeat(action):
        while not stop.wait(0.1):
            action()
        finished.append(action)

    threads = [threading.Thread(target=repeat, args=[action], daemon=True) for action in actions]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        stop.set()
    for thread in threads:
        thread.join()
    assert len(finished) == len(actions), "a background client failed"


@contextmanager
def workload(node):
    """Healthy clients, including those that get the errors of normal handshakes and lookups."""
    producer = Producer(client(node))
    transactional = Producer(client(node) | {"transactional.id": "payments"})
    transactional.init_transactions(90)
    group = {"auto.offset.reset": "earliest", "auto.commit.interval.ms": 500}
    consumer = Consumer(client(node) | group | {"group.id": "shipping"})
    consumer.subscribe(["orders"])

    def produce():
        for partition in range(3):
            assert not send(producer, "orders", [b"order" * 40] * 50, partition)

    def transact():
        transactional.begin_transaction()
        transactional.produce("orders", b"payment")
        transactional.commit_transaction(90)

    def join_and_leave():
        member = Consumer(client(node) | {"group.id": "visitors", "enable.auto.commit": False})
        member.subscribe(["orders"])
        until("the member has partitions", lambda: member.poll(0.1) or member.assignment())
        assert member.list_topics("missing", 90).topics["missing"].error
        member.close()

    with repeating(lambda: consumer.consume(10_000, 0.1)):
        with repeating(produce, transact, join_and_leave):
            yield
        # The group stays behind the last transaction marker, which must not count as lag.
        partitions = [TopicPartition("orders", partition) for partition in range(3)]

        def has_caught_up():
            committed = consumer.committed(partitions, 90)
            return all(consumer.get_watermark_offsets(p, 90)[1] - p.offset <= 1 for p in committed)

        until("the group has caught up", has_caught_up)
    consumer.close()


def healthy_and_lagging(site):
    """A cluster and a standalone broker share one Prometheus: idle, busy, and with lag."""
    issue_certificate(site, 365)
    # Only brokers with an object store export the metrics of tiered storage.
    (site.top / "store").mkdir()
    store = {"weir.remote.storage.url": f"file://{site.top}/store"}
    cluster = [start(site, number, store, voters=[1, 2, 3]) for number in (1, 2, 3)]
    standalone = start(site, 4, {})
    with Prometheus(site, {"weir-production": cluster, "staging": [standalone]}) as prometheus:
        for node in site.nodes.values():
            node.ready()
        prometheus.quiet()
        create_topic(site, cluster[0], "orders", [[1, 2, 3], [2, 3, 1], [3, 1, 2]], min_isr=2)
        create_topic(site, cluster[0], "invoices", [[1], [2], [3]])
        create_topic(site, standalone, "orders", [[4]] * 3)
        with workload(cluster[0]), workload(standalone):
            normal = 'count by (job) (weir_request_errors_total{api=~"JoinGroup|Metadata"} > 1)'
            until("normal errors occur", lambda: len(prometheus.values(normal)) == 2)
            prometheus.quiet()
            prometheus.dashboard_has_data("weir-production")
        lagging_group(prometheus, cluster[0])


def lagging_group(prometheus, node):
    """Each broker leads one partition, and only one of them coordinates the group."""
    consumer, producer = Consumer(client(node) | {"group.id": "billing"}), Producer(client(node))

    def commit(offset):
        offsets = [TopicPartition("invoices", partition, offset) for partition in range(3)]
        consumer.commit(offsets=offsets, asynchronous=False)

    commit(0)
    for partition in range(3):
        assert not send(producer, "invoices", [b"invoice"] * 100, partition)
    prometheus.fires("WeirConsumerLag", job="weir-production", group="billing", topic="invoices")
    lag = 'sum(weir_group_lag_records{group="billing"})'
    until("each partition's lag counts once", lambda: prometheus.values(lag) == [300])
    commit(100)
    until("the lag is zero", lambda: prometheus.values(lag) == [0])
    prometheus.quiet()


def controller_quorum(site):
    """Two clusters are mistaken for one, and then one of them loses its majority."""
    issue_certificate(site, 365)
    cluster = [start(site, number, {}, voters=[1, 2, 3]) for number in (1, 2, 3)]
    other = start(site, 4, {}, voters=[4])
    with Prometheus(site, {"weir-a": [*cluster, other]}) as prometheus:
        assert prometheus.fires("WeirMultipleActiveControllers", job="weir-a") == 2
        prometheus.configure({"weir-a": cluster, "weir-b": [other]})
        prometheus.quiet()
        # The active controller survives, so it must notice that it has lost its majority.
        is_active = 'weir_controller_active{{instance="{0.metrics}"}}'.format
        *victims, survivor = sorted(cluster, key=lambda node: prometheus.values(is_active(node)))
        for node in victims:
            node.kill()
        for node in victims:
            prometheus.fires("WeirNodeDown", instance=node.metrics)
        prometheus.fires("WeirNoActiveController", job="weir-a")
        prometheus.fires("WeirMetadataStale", instance=survivor.metrics)
        survivor.kill()
        survivor.start()
        prometheus.fires("WeirNodeNotReady", instance=survivor.metrics)
        assert not prometheus.firing("WeirNoActiveController", job="weir-b")
        for node in victims:
            node.start()
        prometheus.quiet()


def replication(site):
    """Two brokers and a controller-only node: a slow follower, a crash, an unclean election."""
    issue_certificate(site, 365)
    settings = {"weir.replica.slow.ms": 0, "replica.high.watermark.checkpoint.interval.ms": 100}
    controller = start(site, 4, {}, voters=[4], roles="controller")
    leader, follower = (start(site, n, settings, voters=[4], roles="broker") for n in (1, 2))
    with Prometheus(site, {"weir": [leader, follower, controller]}) as prometheus:
        leader.ready()
        follower.ready()
        create_topic(site, leader, "risky", [[1, 2]])
        create_topic(site, leader, "strict", [[1, 2]] * 2, min_isr=2)
        create_topic(site, leader, "single", [[2]])
        prometheus.quiet()
        slow_follower(prometheus, leader, follower)
        follower.kill()
        prometheus.fires("WeirNodeDown", instance=follower.metrics)
        assert prometheus.fires("WeirPartitionsOffline", job="weir") == 1
        assert prometheus.fires("WeirUnderMinIsr", job="weir") == 2
        assert prometheus.fires("WeirUnderReplicated", job="weir") == 3
        assert not send(Producer(client(leader)), "risky", [b"only on the leader"] * 10)
        leader.stop()
        follower.start().ready()
        site.weir("cluster", "elect-leaders", "--unclean", "risky", servers=follower.address)
        prometheus.fires("WeirUncleanElection", job="weir")
        leader.start()
        prometheus.fires("WeirRecordsTruncated", instance=leader.metrics)
        controller.kill()
        prometheus.fires("WeirNoActiveController", job="weir")
        controller.start()
        prometheus.quiet()


def slow_follower(prometheus, leader, follower):
    """The leader holds an acks=all request for its whole timeout while the follower is paused."""
    producer = Producer(client(leader) | {"request.timeout.ms": 1500, "retries": 0})
    until("the topic accepts records", lambda: not send(producer, "risky", [b"first"]))

    def delay_a_request():
        follower.process.send_signal(signal.SIGSTOP)
        send(producer, "risky", [b"delayed"])
        follower.process.send_signal(signal.SIGCONT)

    with repeating(delay_a_request):
        prometheus.fires("WeirRequestsSlow", instance=leader.metrics, api="Produce")
    with repeating(lambda: send(producer, "risky", [b"prompt"])):
        prometheus.quiet()


def clients_and_certificate(site):
    """A standalone broker gets oversized records and wrong passwords, and renews a certificate."""
    issue_certificate(site, 1)
    node = start(site, 1, {"message.max.bytes": 10_000}).ready()
    create_topic(site, node, "orders", [[1]])
    producer = Producer(client(node))

    def produce():
        assert not send(producer, "orders", [b"small"])

    def misbehave():
        assert send(producer, "orders", [b"large" * 10_000]) == {"MSG_SIZE_TOO_LARGE"}
        assert not authenticates(site, node, ("alice", "wrong"))

    with Prometheus(site, {"weir": [node]}) as prometheus:
        with repeating(misbehave):
            prometheus.fires("WeirRequestsFailing", api="Produce")
            prometheus.fires("WeirAuthenticationFailing", listener="SASL_SSL")
        assert 0 < prometheus.fires("WeirCertificateExpiring", listener="SASL_SSL") <= 86_400
        issue_certificate(site, 365)
        # The broker looks for a new certificate when a connection opens.
        until("the new certificate is in use", lambda: authenticates(site, node, ALICE))
        with repeating(produce):
            prometheus.quiet()


def mounting(source, target):
    """A launcher that mounts in the broker's own namespace, or None without the permission."""
    mount = f'mount {source} "$0" && exec "$@"'
    launcher = ["unshare", "--map-root-user", "--mount", "sh", "-c", mount, str(target)]
    if subprocess.run([*launcher, "true"], check=False, capture_output=True).returncode:
        return print(f"    skipped: an alert on disks needs permission to mount {source}")
    return launcher


def failed_disk(site):
    issue_certificate(site, 365)
    disk, unplugged = site.top / "data-second", site.top / "unplugged"
    node = start(site, 1, {"log.dirs": f"{site.nodes[1].data},{disk}"}).ready()
    site.weir("topic", "create", "orders", "--partitions", "2", "--config", "segment.bytes=1MiB")
    producer = Producer(client(node) | {"retries": 0})
    with Prometheus(site, {"weir": [node]}) as prometheus:
        prometheus.quiet()
        disk.rename(unplugged)
        disk.touch()
        # Each log directory has one of the partitions, and one cannot create its next segment.
        for partition in range(2):
            send(producer, "orders", [bytes(MIB // 2)] * 6, partition)
        assert prometheus.fires("WeirReplicasOffline", instance=node.metrics) == 1
        assert prometheus.fires("WeirPartitionsOffline", job="weir") == 1
        node.kill()
        disk.unlink()
        unplugged.rename(disk)
        if launcher := mounting('--bind -o ro "$0"', disk):
            node.launcher, usual = launcher, node.launcher
            node.start().ready()
            prometheus.fires("WeirLogDirectoryOffline", dir=str(disk))
            node.kill()
            node.launcher = usual
        node.start()
        prometheus.quiet()


def full_disk(site):
    """The small file system is in the broker's own mount namespace, and ends with the broker."""
    issue_certificate(site, 365)
    disk = site.top / "small"
    disk.mkdir()
    if not (launcher := mounting("-t tmpfs -o size=128m tmpfs", disk)):
        return
    site.nodes[1].launcher = launcher
    node = start(site, 1, {"log.dirs": disk}).ready()
    ballast = Path(f"/proc/{node.process.pid}/root{disk}/ballast")

    def fill():
        space = os.statvfs(ballast.parent)
        if space.f_bavail > space.f_blocks // 10:
            with ballast.open("ab") as file:
                file.write(bytes(MIB))

    with Prometheus(site, {"weir": [node]}) as prometheus:
        prometheus.quiet()
        with repeating(fill):
            prometheus.fires("WeirDiskFillingUp", dir=str(disk))
            assert prometheus.fires("WeirDiskSpaceLow", dir=str(disk)) < 0.15
        ballast.unlink()
        prometheus.quiet()


if __name__ == "__main__":
    SCENARIOS = [replication, healthy_and_lagging, controller_quorum, clients_and_certificate]
    SCENARIOS += [full_disk, failed_disk, synthetic_series]
    main({scenario.__name__: scenario for scenario in SCENARIOS})
