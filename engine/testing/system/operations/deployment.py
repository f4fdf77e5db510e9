"""Starts Weir or Apache Kafka from a server.properties, and tries real clients against it."""

import os
import re
import shlex
import subprocess
import uuid
from collections import defaultdict
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer
from confluent_kafka.admin import AdminClient
from nodes import free_port, until

FILES = Path(__file__).parent / "configurations"
KAFKA_LIBS = os.environ.get("KAFKA_LIBS")
JAVA = ["java", "-Xmx512m", "-XX:TieredStopAtLevel=1", "-cp", f"{KAFKA_LIBS}/*"]
CLUSTER_ID = "MkU3OEVBNTcwNTJENDM2Qg"
PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"


class Deployment:
    """The files use the ports 9090 to 9099 and the directory /secrets, which are replaced."""

    def __init__(self, site, is_kafka=False):
        self.site, self.is_kafka, self.ports = site, is_kafka, defaultdict(free_port)
        self.admins = []

    def localize(self, text):
        text = re.sub(r":(909\d)\b", lambda port: f":{self.ports[int(port[1])]}", text)
        text = text.replace("/secrets", str(self.site.top))
        return re.sub(r"<(node\.\w+)>", lambda pem: self.read(pem[1]).replace("\n", " \\\n"), text)

    def read(self, name):
        return (self.site.top / name).read_text().strip()

    def write(self, name, text):
        (self.site.top / name).write_text(self.localize(text), encoding="utf-8")
        return str(self.site.top / name)

    def shell(self, line):
        subprocess.run(shlex.split(line), cwd=self.site.top, check=True, capture_output=True)

    def certificates(self):
        """A CA signs node and alice. The certificate of mallory is self-signed."""
        for name in ("ca", "mallory", "node", "alice"):
            line = f"openssl req -x509 -newkey rsa:2048 -nodes -keyout {name}.key -out {name}.crt"
            if name in ("node", "alice"):
                line += " -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE"
                line += " -addext subjectAltName=DNS:localhost"
            self.shell(f"{line} -subj /CN={name}")
        line = "openssl pkcs12 -export -in node.crt -inkey node.key -name node -out node.p12"
        self.shell(f"{line} -passout pass:store-secret")

    def start(self, text, *args, number=1, wait=True):
        """Kafka gets `args` when it formats its storage."""
        node = self.site.nodes[number]
        text += f"\nlog.dirs={node.data}\ngroup.initial.rebalance.delay.ms=0"
        file = self.write(f"server-{number}.properties", f"{text}\noffsets.topic.num.partitions=7")
        if not self.is_kafka:
            node.start("--config", file, *args)
            return node.ready() if wait else node
        java = [*JAVA, *os.environ.get("KAFKA_OPTS", "").split()]
        if "quorum.bootstrap.servers" in text and number == 1:
            args = [*args, "--standalone"]
        with node.log.open("ab") as log:
            line = [*java, "kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c", file, *args]
            subprocess.run(line, stdout=log, stderr=log, check=True)
            line = ["setpriv", "--pdeathsig", "KILL", *java, "kafka.Kafka", file]
            node.process = subprocess.Popen(line, stdout=log, stderr=log)
        return node

    def client(self, port, protocol="PLAINTEXT", login=None, mechanism="PLAIN", certificate=None):
        """Returns the settings of a librdkafka client."""
        settings = {"bootstrap.servers": f"localhost:{port}", "security.protocol": protocol}
        settings |= {"broker.address.family": "v4", "log_level": "0"}
        if "SSL" in protocol:
            settings["ssl.ca.location"] = "/secrets/ca.crt"
        if certificate:
            settings["ssl.certificate.location"] = f"/secrets/{certificate}.crt"
            settings["ssl.key.location"] = f"/secrets/{certificate}.key"
        if login:
            settings["sasl.mechanisms"] = mechanism
            settings["sasl.username"], settings["sasl.password"] = login
        return {name: self.localize(value) for name, value in settings.items()}

    def admin(self, client):
        # A request is cancelled when its client is collected.
        self.admins.append(AdminClient(client))
        return self.admins[-1]

    def run(self, client, *args):
        """Runs a weir command with the client's settings as its --command-config."""
        file = self.write("client.conf", "".join(f"{k}={v}\n" for k, v in client.items()))
        return self.site.run(*args, "--command-config", file, servers=client["bootstrap.servers"])

    def weir(self, client, *args):
        done = self.run(client, *args)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def admits(self, client):
        topic = f"t-{uuid.uuid4()}"
        assert produce(client, topic, b"hello") is None
        assert consume(client, topic) == b"hello"
        assert topic in self.weir(client, "topic", "list")

    def rejects(self, client):
        """Call this after `admits`, so that a broker that is down does not count as rejecting."""
        errors = []
        producer = Producer(client | {"error_cb": lambda error: errors.append(error.code())})
        failures = {KafkaError._AUTHENTICATION, KafkaError._SSL, KafkaError._ALL_BROKERS_DOWN}

        def has_failed():
            producer.poll(0)
            return failures & set(errors)

        until(f"the broker rejects {client}", has_failed)
        assert self.run(client, "topic", "list").returncode != 0


def fixture(name):
    return (FILES / f"{name}.properties").read_text()


def produce(client, topic, value):
    """Returns the name of the error, if there is one."""
    producer, errors = Producer(client | {"message.max.bytes": 10**9}), []
    producer.list_topics(timeout=180)
    producer.produce(topic, value, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(180) == 0
    return errors[0] and errors[0].name()


def consume(client, topic):
    settings = {"group.id": str(uuid.uuid4()), "auto.offset.reset": "earliest"}
    consumer = Consumer(client | settings | {"receive.message.max.bytes": 10**9})
    consumer.subscribe([topic])
    message = consumer.poll(120)
    consumer.close()
    return message.value()


def error_of(futures):
    try:
        for future in futures.values():
            future.result()
    except KafkaException as failure:
        return failure.args[0].name()
    return None
