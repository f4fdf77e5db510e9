"""The image by itself: its defaults, its health check, its start scripts, restarts and bad input."""

import os
import re
from pathlib import Path

from container import MIB, Network
from nodes import until

READY = "Kafka Server started"
DATA = "/var/lib/kafka/data"
PUBLISHED = {9092: 9092}
KRAFT = {
    "KAFKA_NODE_ID": "1",
    "KAFKA_PROCESS_ROLES": "broker,controller",
    "KAFKA_LISTENERS": "PLAINTEXT://:9092,CONTROLLER://:9093",
    "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://localhost:9092",
    "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
    "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@localhost:9093",
    "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "1",
}


def output(done):
    assert done.returncode == 0, f"{done.args} exited with {done.returncode}: {done.stderr}"
    return done.stdout


def kcat(network, *args, server="localhost:9092", input=None):
    return output(network.run(["kcat", "-b", server, *args], input))


def produce(network, value, *args, **options):
    kcat(network, *args, "-P", "-t", "orders", input=f"{value}\n", **options)


def consume(network, *args, **options):
    return kcat(network, *args, "-C", "-t", "orders", "-e", "-q", **options).split()


def passes_a_record(network, *args, **options):
    """The consumer joins a group, which needs the internal topics too."""
    produce(network, "first", *args, **options)
    group = ["-G", "readers", "-X", "auto.offset.reset=earliest", "-c", "1", "-q", "orders"]
    assert kcat(network, *args, *group, **options) == "first\n"


def cluster_id(node):
    said = output(node.exec(["kafka-cluster", "cluster-id", "-b", "localhost:9092"]))
    return said.split()[-1]


def status(pid):
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return {name: value.split() for name, _, value in (line.partition(":") for line in lines)}


def serves_without_variables(image, _):
    with Network(image) as network:
        node = image.run(network, "kafka", ports=PUBLISHED, memory=128 * MIB)
        node.wait_for_log(READY)
        assert node.is_healthy()
        passes_a_record(network)
        metrics = output(node.exec(["wget", "-qO-", "http://kafka:9404/metrics"]))
        # Podman's seccomp profile denies io_uring. Docker's does from version 25.
        io = "epoll" if image.engine.name == "podman" else "(epoll|io_uring)"
        assert re.search(rf'weir_build_info\{{.*io="{io}"', metrics), metrics
        assert "superblock.0" in output(node.exec(["ls", DATA]))


def doctor_checks_the_running_node(image, _):
    with Network(image) as network:
        node = image.run(network, "kafka", KRAFT | {"KAFKA_LOG_DIRS": f"{DATA}/logs"})
        node.wait_for_log(READY)
        report = output(node.exec(["weir", "doctor", "--timeout", "60s"]))
        assert f"{DATA}/logs" in report and "running node (process 1)" in report, report
        assert node.exec(["weir", "doctor", "--pid", "99999"]).returncode == 1


def nodes_share_the_hosts_network(image, _):
    """The second node gets another metrics port, and its health check follows it there."""
    with Network(image) as network:
        nodes = []
        for port in [9092, 9093]:
            listeners = {"KAFKA_LISTENERS": f"PLAINTEXT://127.0.0.1:{port}"}
            nodes.append(image.run(network, f"kafka{port}", listeners, is_attached=False))
            nodes[-1].wait_for_log(READY)
        assert "default metrics port is unavailable" in nodes[1].logs()
        assert nodes[0].stop() == 0 and nodes[1].is_healthy()


def only_a_container_that_will_run_a_node_waits_for_it(image, _):
    with Network(image) as network:
        assert image.run(network, "tools", {}, ["sleep", "infinity"]).is_healthy()
        late = ["sh", "-c", "sleep 600; /etc/confluent/docker/run"]
        assert not image.run(network, "late", {}, late).is_healthy()


def writes_a_directory_prepared_for_bitnami(image, site):
    (volume := site.top / "volume").mkdir()
    os.chown(volume, 1001, 0)
    volume.chmod(0o775)
    with Network(image) as network:
        image.run(network, "kafka", volumes={"/bitnami/kafka": volume}).wait_for_log(READY)
        assert (volume / "data/superblock.0").exists()


def includes_licences_and_no_privileged_files(image, _):
    documents = image.root / "usr/share/doc"
    packages = [file.name for file in (image.root / "var/lib/dpkg/status.d").iterdir()]
    assert {"libc6", "bash", "busybox"} <= set(packages)
    assert all((documents / package / "copyright").stat().st_size for package in packages)
    assert "rustls" in (documents / "weir/THIRD-PARTY-LICENSES").read_text()
    assert not [file for file in image.root.rglob("*") if file.lstat().st_mode & 0o6000]


def health_check_follows_readiness(image, _):
    voters = {"KAFKA_CONTROLLER_QUORUM_VOTERS": "1@one:9093,2@two:9093"}
    shared = KRAFT | voters | {"CLUSTER_ID": "q1Sh-9_ISia_zwGINzRvyQ"}

    def start(name, variables):
        listener = {"KAFKA_ADVERTISED_LISTENERS": f"PLAINTEXT://{name}:9092"}
        return image.run(network, name, shared | listener | variables)

    with Network(image) as network:
        one = start("one", {})
        is_live = ["wget", "-qO-", "http://127.0.0.1:9404/livez"]
        until("the node is live", lambda: one.exec(is_live).returncode == 0)
        assert not one.is_healthy() and READY not in one.logs()
        two = start("two", {"KAFKA_NODE_ID": "2", "KAFKA_WEIR_METRICS_LISTEN": "0.0.0.0:9500"})
        until("the quorum makes both nodes healthy", lambda: one.is_healthy() and two.is_healthy())


def keeps_data_across_restarts(image, site):
    for number, variables in enumerate([{}, KRAFT]):
        options = {"volumes": {DATA: site.top / f"volume-{number}"}, "ports": PUBLISHED}
        with Network(image) as network:
            node = image.run(network, "kafka", variables, **options)
            node.wait_for_log(READY)
            produce(network, "before-sigterm")
            assert node.stop() == 0 and "stopped cleanly" in node.logs()
            node.start().wait_for_log(READY)
            produce(network, "before-sigkill")
            assert node.kill() == 137
            image.run(network, "replacement", variables, **options).wait_for_log(READY)
            assert consume(network) == ["before-sigterm", "before-sigkill"]


def runs_as_any_user_of_group_0(image, _):
    directories = f"{DATA} /bitnami/kafka /etc/kafka/secrets /etc/confluent/docker /tmp ."
    write = f"set -e; for directory in {directories}; do touch $directory/.probe; done"
    for user in [1000, "1000670000:0"]:
        with Network(image) as network:
            node = image.run(network, "kafka", user=user, read_only=False, ports=PUBLISHED)
            node.wait_for_log(READY)
            passes_a_record(network)
            output(node.exec(["sh", "-c", write]))


def starts_with_bitnami_commands(image, site):
    scripts, volume = "/opt/bitnami/scripts/kafka", site.top / "volume"
    settings = site.top / "server.properties"
    settings.write_text("num.partitions=5\n")
    volumes = {"/bitnami/kafka": volume, "/opt/bitnami/kafka/config/server.properties:ro": settings}
    command = [f"{scripts}/entrypoint.sh", f"{scripts}/run.sh"]
    with Network(image) as network:
        node = image.run(network, "kafka", {}, command, volumes=volumes, user=1001, ports=PUBLISHED)
        node.wait_for_log(READY)
        passes_a_record(network)
        assert "with 5 partitions" in kcat(network, "-L", "-t", "orders")
        assert (volume / "data/superblock.0").exists()
        assert node.stop() == 0


def formats_and_starts_from_a_file(image, site):
    settings = site.top / "server.properties"
    lines = [f"{name[6:].lower().replace('_', '.')}={value}\n" for name, value in KRAFT.items()]
    settings.write_text("".join(lines) + f"log.dirs={DATA}/logs\n")
    script = """set -e
        kafka-storage.sh format --ignore-formatted -t "$(kafka-storage.sh random-uuid)" -c /settings
        exec /opt/kafka/bin/kafka-server-start.sh /settings --override num.partitions=3"""
    options = {"volumes": {"/settings:ro": settings}, "ports": PUBLISHED}
    with Network(image) as network:
        node = image.run(network, "kafka", {}, ["sh", "-c", script], **options)
        chosen = node.wait_for_log(r"for cluster ([\w-]{22})\.")[1]
        node.wait_for_log(READY)
        passes_a_record(network)
        assert "with 3 partitions" in kcat(network, "-L", "-t", "orders")
        assert node.stop() == 0
        node.start().wait_for_log(READY)
        assert cluster_id(node) == chosen and consume(network) == ["first"]
        for options, remedy in [
            ("-t other -c /settings", "--ignore-formatted"),
            ("-c /settings", "random-uuid"),
            ("-t other -c /missing", "properties file"),
            ("-t other -c /settings --feature=secret", "--feature is not supported"),
        ]:
            done = node.exec(["kafka-storage", "format", *options.split()])
            (line,) = done.stderr.splitlines()
            assert done.returncode == 1 and remedy in line and "secret" not in line, line


def snapshot(directory):
    def describe(file):
        data = file.lstat()
        return data.st_mode, data.st_uid, data.st_mtime_ns, file.is_file() and file.read_bytes()

    return {file: describe(file) for file in [directory, *directory.rglob("*")]}


def assert_refused(image, volume, variables, *phrases):
    before = snapshot(volume)
    with Network(image) as network:
        node = image.run(network, "kafka", variables, volumes={DATA: volume})
        assert node.wait() in (1, 2)
        (line,) = node.logs().splitlines()
        assert all(phrase in line for phrase in phrases), line
    assert snapshot(volume) == before


def refuses_a_variable(image, site):
    image.create_volume(DATA, volume := site.top / "volume")
    assert_refused(image, volume, {"KAFKA_NUM_PARTITIONS": "many"}, "KAFKA_NUM_PARTITIONS")
    several = {"KAFKA_ZOOKEEPER_CONNECT": "zk:2181", "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "3"}
    assert_refused(image, volume, several, "KAFKA_ZOOKEEPER_CONNECT")
    kerberos = {
        "KAFKA_LISTENERS": "SASL_PLAINTEXT://:9092",
        "KAFKA_SASL_ENABLED_MECHANISMS": "GSSAPI",
    }
    assert_refused(image, volume, kerberos, "GSSAPI")


def refuses_a_volume_of_another_user(image, site):
    (volume := site.top / "volume").mkdir(0o755)
    for variables in [{}, KRAFT]:
        assert_refused(image, volume, variables, DATA, "chown", "1000")


def refuses_a_volume_of_kafka(image, site):
    image.create_volume(DATA, volume := site.top / "volume")
    (volume / "orders-0").mkdir()
    (volume / "orders-0/00000000000000000000.log").write_bytes(bytes(range(256)))
    (volume / "meta.properties").write_text("version=1\nnode.id=1\n")
    for file in volume.rglob("*"):
        os.chown(file, 1000, 1000)
    for variables in [{}, KRAFT]:
        assert_refused(image, volume, variables, DATA, "Kafka", "migrat")


SCENARIOS = {
    scenario.__name__: scenario
    for scenario in [
        serves_without_variables,
        doctor_checks_the_running_node,
        nodes_share_the_hosts_network,
        only_a_container_that_will_run_a_node_waits_for_it,
        writes_a_directory_prepared_for_bitnami,
        includes_licences_and_no_privileged_files,
        health_check_follows_readiness,
        keeps_data_across_restarts,
        runs_as_any_user_of_group_0,
        starts_with_bitnami_commands,
        formats_and_starts_from_a_file,
        refuses_a_variable,
        refuses_a_volume_of_another_user,
        refuses_a_volume_of_kafka,
    ]
}
ON_PODMAN = [
    serves_without_variables,
    keeps_data_across_restarts,
    doctor_checks_the_running_node,
    writes_a_directory_prepared_for_bitnami,
]
