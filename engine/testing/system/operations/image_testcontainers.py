"""The start sequences of the Kafka modules of Testcontainers, re-created without the libraries.

They follow Java 2.0.5, Go 0.40.0, Python 4.15.0 and Node 12.2.0. Each module starts a shell that
waits for a script, copies the script in once it knows the published port, and waits for a signal.
"""

import json
import subprocess
import sys
from functools import partial

from container import Container, Network
from image_basics import cluster_id, consume, output, passes_a_record
from nodes import until

HOSTNAME, PORT, SECURE_PORT = "3f9c2a71d0be", 32768, 32769
SERVER = f"localhost:{PORT}"
STEPS = "/etc/confluent/docker"
RUNNING = "Transitioning from RECOVERY to RUNNING"
CLUSTER = "4L6g3nShT-eMCtK--X86sw"
LONG_MAX = 2**63 - 1
FORMAT = "kafka-storage format --ignore-formatted -c /etc/kafka/kafka.properties"
DROP_ZOOKEEPER_CHECK = f"sed -i /KAFKA_ZOOKEEPER_CONNECT/d {STEPS}/configure"
EMPTY_ENSURE = f"echo > {STEPS}/ensure"
START_ZOOKEEPER = [
    "printf 'clientPort=2181\\ndataDir=/var/lib/zookeeper/data\\n' > zookeeper.properties",
    "zookeeper-server-start zookeeper.properties &",
]

# Weir rejects the SCRAM of librdkafka before 2.6.1, which Debian's kcat uses.
PRODUCER = """
import json, os, sys
from confluent_kafka import Producer

def finish(error, *_):
    print(error.name() if error else "delivered", flush=True)
    os._exit(0)

producer = Producer(json.load(sys.stdin) | {"error_cb": finish})
producer.produce("orders", b"first", on_delivery=finish)
producer.flush()
"""


def variables(listeners, kraft, **more):
    """Returns what all modules set. `listeners` maps names to ports."""
    listeners = listeners | ({"CONTROLLER": 9094} if kraft else {})
    protocols = {name: "SASL_SSL" if name == "SECURE" else "PLAINTEXT" for name in listeners}
    settings = {
        "listeners": ",".join(f"{name}://0.0.0.0:{port}" for name, port in listeners.items()),
        "listener_security_protocol_map": ",".join(map(":".join, protocols.items())),
        "inter_broker_listener_name": "BROKER",
        "offsets_topic_replication_factor": 1,
        "offsets_topic_num_partitions": 1,
        "log_flush_interval_messages": LONG_MAX,
        "group_initial_rebalance_delay_ms": 0,
    }
    if kraft:
        settings |= {
            "node_id": 1,
            "process_roles": "broker,controller",
            "controller_listener_names": "CONTROLLER",
            "controller_quorum_voters": "1@localhost:9094",
        }
    return {f"KAFKA_{name.upper()}": value for name, value in (settings | more).items()}


def create(image, network, env, script, shell, ports):
    loop = f"until [ -f {script} ]; do sleep 0.1; done; {shell} {script}"
    command = ["sh", "-c", f"echo Waiting; {loop}"]
    return Container(image, network, HOSTNAME, env, command, ports=ports, read_only=False)


def start(node, script, mode, lines):
    node.start().wait_for_log("Waiting")
    node.copy_in(script, "\n".join(["#!/bin/bash", *lines]), mode)


def advertise(*listeners):
    return f"export KAFKA_ADVERTISED_LISTENERS={','.join([f'PLAINTEXT://{SERVER}', *listeners])}"


def append_to_configure(command):
    return f"echo '{command}' >> {STEPS}/configure"


def java(run, image, _):
    """The second listener is what `withListener("kafka:19092")` adds."""
    script = "/tmp/testcontainers_start.sh"
    env = variables(
        {"PLAINTEXT": 9092, "BROKER": 9093, "TC-0": 19092},
        kraft=True,
        transaction_state_log_replication_factor=1,
        transaction_state_log_min_isr=1,
    )
    env["KAFKA_LISTENERS"] = env["KAFKA_LISTENERS"].replace("0.0.0.0:19092", "kafka:19092")
    with Network() as network:
        node = create(image, network, env | {"CLUSTER_ID": CLUSTER}, script, "", {PORT: 9092})
        network.attach(HOSTNAME, ["kafka"])
        listeners = advertise(f"BROKER://{HOSTNAME}:9093", "TC-0://kafka:19092")
        start(node, script, 0o777, [listeners, run])
        node.wait_for_log(RUNNING)
        passes_a_record(network, server=SERVER)
        assert consume(network, server="kafka:19092") == ["first"]


def go(named_cluster, image, _):
    script = "/usr/sbin/testcontainers_start.sh"
    env = variables(
        {"PLAINTEXT": 9093, "BROKER": 9092},
        kraft=True,
        broker_id=1,
        transaction_state_log_replication_factor=1,
        transaction_state_log_min_isr=1,
    )
    env["KAFKA_REST_BOOTSTRAP_SERVERS"] = env["KAFKA_LISTENERS"]
    env |= {"CLUSTER_ID": named_cluster} if named_cluster else {}
    lines = [
        f"source {STEPS}/bash-config",
        advertise(f"BROKER://{HOSTNAME}:9092"),
        DROP_ZOOKEEPER_CHECK,
        append_to_configure(f'{FORMAT} -t "$(kafka-storage random-uuid)"'),
        EMPTY_ENSURE,
        f"{STEPS}/configure",
        f"{STEPS}/launch",
    ]
    with Network() as network:
        node = create(image, network, env, script, "bash", {PORT: 9093})
        start(node, script, 0o755, lines)
        node.wait_for_log(RUNNING)
        passes_a_record(network, server=SERVER)
        # A restart runs the script again, which formats with another random ID.
        first_id = cluster_id(node)
        node.kill()
        node.start().wait_for_log(RUNNING)
        assert cluster_id(node) == (named_cluster or first_id)
        assert consume(network, server=SERVER) == ["first"]


def python(kraft, image, _):
    script, cluster = "/tc-start.sh", "MkU3OEVBNTcwNTJENDM2Qk"
    listeners = {"PLAINTEXT": 9093, "BROKER": 9092}
    env = variables(listeners, kraft, broker_id=1, log_flush_interval_messages=10_000_000)
    if kraft:
        env["CLUSTER_ID"] = cluster
        lines = [DROP_ZOOKEEPER_CHECK, append_to_configure(f"{FORMAT} -t {cluster}")]
    else:
        lines = [*START_ZOOKEEPER, "export KAFKA_ZOOKEEPER_CONNECT=localhost:2181"]
    lines += [advertise("BROKER://$(hostname -i):9092"), f". {STEPS}/bash-config"]
    with Network() as network:
        node = create(image, network, env, script, "sh", {PORT: 9093})
        start(node, script, 0o644, [*lines, f"{STEPS}/configure", f"{STEPS}/launch"])
        node.wait_for_log("Kafka Server started" if kraft else r"\[KafkaServer id=\d+\] started")
        passes_a_record(network, server=SERVER)
        assert consume(network, server=f"{node.ip}:9092") == ["first"]


def node_variables(listeners, kraft, **more):
    env = variables(
        listeners | {"PLAINTEXT": 9093, "BROKER": 9092},
        kraft,
        broker_id=1,
        advertised_listeners="BROKER://localhost:9092",
        transaction_state_log_min_isr=1,
        confluent_support_metrics_enable="false",
        **more,
    )
    return env | (
        {"CLUSTER_ID": CLUSTER} if kraft else {"KAFKA_ZOOKEEPER_CONNECT": "localhost:2181"}
    )


def wait_as_node_does(node, ports):
    """The module waits for the image's health check. Its older versions wait for open ports."""
    for port in ports:
        for probe in [f"nc -vz -w 1 localhost {port}", f"</dev/tcp/localhost/{port}"]:
            until(probe, lambda probe=probe: node.exec(["bash", "-c", probe]).returncode == 0)
    until("the container is healthy", node.is_healthy)


def node_js(kraft, image, _):
    script = "/tmp/testcontainers_start.sh"
    lines = [advertise(f"BROKER://{HOSTNAME}:9092")]
    lines += [] if kraft else [EMPTY_ENSURE, *START_ZOOKEEPER]
    with Network() as network:
        node = create(image, network, node_variables({}, kraft), script, "", {PORT: 9093})
        start(node, script, 0o777, [*lines, f"{STEPS}/run"])
        wait_as_node_does(node, [9093] if kraft else [9093, 2181])
        passes_a_record(network, server=SERVER)


def create_keystore(directory, password):
    key, certificate, store = (directory / name for name in ["key.pem", "ca.pem", "store.pfx"])
    request = ["req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=localhost"]
    request += ["-addext", "subjectAltName=DNS:localhost", "-keyout", key, "-out", certificate]
    export = ["pkcs12", "-export", "-inkey", key, "-in", certificate, "-out", store]
    for line in [request, [*export, "-passout", f"pass:{password}"]]:
        output(subprocess.run(["openssl", *line], capture_output=True, text=True, check=False))
    return store.read_bytes(), certificate


def node_js_with_sasl(image, site):
    script, store = "/tmp/testcontainers_start.sh", "/etc/kafka/secrets/server.keystore.pfx"
    keystore, certificate = create_keystore(site.top, "store-secret")
    module = "org.apache.kafka.common.security.scram.ScramLoginModule required;"
    env = node_variables(
        {"SECURE": 9096},
        kraft=True,
        ssl_protocol="TLSv1.2",
        ssl_keystore_location=store,
        ssl_keystore_password="store-secret",
        ssl_keystore_type="PKCS12",
        sasl_enabled_mechanisms="SCRAM-SHA-512",
        **{"listener_name_secure_scram-sha-512_sasl_jaas_config": module},
    )
    user = "SCRAM-SHA-512=[name=app,password=app-secret]"
    lines = [
        advertise(f"BROKER://{HOSTNAME}:9092", f"SECURE://localhost:{SECURE_PORT}"),
        append_to_configure(f'{FORMAT} -t "{CLUSTER}" --add-scram "{user}"'),
        f"{STEPS}/run",
    ]

    def produce(password):
        settings = {
            "bootstrap.servers": f"localhost:{SECURE_PORT}",
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": str(certificate),
            "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.username": "app",
            "sasl.password": password,
        }
        return output(network.run([sys.executable, "-c", PRODUCER], json.dumps(settings)))

    with Network() as network:
        node = create(image, network, env, script, "", {PORT: 9093, SECURE_PORT: 9096})
        node.copy_in(store, keystore)
        start(node, script, 0o777, lines)
        wait_as_node_does(node, [9093, 9096])
        assert produce("wrong") == "_AUTHENTICATION\n"
        assert produce("app-secret") == "delivered\n"
        assert consume(network, server=SERVER) == ["first"]
        assert "app-secret" not in node.logs() and "store-secret" not in node.logs()


SCENARIOS = {
    "java_apache": partial(java, "/etc/kafka/docker/run"),
    "java_confluent": partial(java, f"{STEPS}/run"),
    "go": partial(go, None),
    "go_with_cluster_id": partial(go, "test-cluster"),
    "python_with_zookeeper": partial(python, False),
    "python_with_kraft": partial(python, True),
    "node_with_zookeeper": partial(node_js, False),
    "node_with_kraft": partial(node_js, True),
    "node_with_sasl": node_js_with_sasl,
}
