"""Kafka's configurations mean the same in Weir.

With KAFKA_LIBS, the scenarios of BOTH run against Apache Kafka, with the same assertions.
"""

import json
import os
import shutil
import socket
import struct
import subprocess
import time
from http.client import HTTPConnection

from confluent_kafka.admin import NewTopic
from deployment import FILES, JAVA, KAFKA_LIBS, Deployment, consume, error_of, fixture, produce
from nodes import TOP, until
from planted_secrets import planted_secrets
from runner import main

SCRAM = "SCRAM-SHA-512"
WRITTEN = "weir_io_written_bytes"
DENIED = "TOPIC_AUTHORIZATION_FAILED"
AUTHORIZER = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n"


def add_scram(user):
    return "--add-scram", f"{SCRAM}=[name={user},password={user}-secret]"


def stock(d):
    node = d.start(fixture("stock"))
    d.start(fixture("stock-broker"), number=2)
    d.admits(d.client(9094))
    admin = d.admin(d.client(9092))
    until("both brokers are in one cluster", lambda: len(admin.list_topics().brokers) == 2)
    assert "server-1.properties" not in node.output()


def confluent(d):
    if not shutil.which("keytool"):
        print("    skipped: the configuration with JKS stores needs keytool")
        return
    d.certificates()
    d.shell(
        "keytool -importkeystore -srckeystore node.p12 -srcstorepass store-secret -srcalias node"
        " -destkeystore node.jks -deststoretype JKS -deststorepass store-secret"
        " -destkeypass key-secret"
    )
    store = "-keystore ca.jks -storetype JKS -storepass store-secret"
    d.shell(f"keytool -importcert -noprompt -file ca.crt {store}")
    os.environ["KAFKA_OPTS"] = f"-Djava.security.auth.login.config={FILES}/confluent-jaas.conf"
    d.start(fixture("confluent"))
    ann = d.client(9092, "SASL_SSL", ("ann", "änn-secret"))
    d.admits(ann)
    d.admits(d.client(9094, "SSL", certificate="alice"))
    d.rejects(d.client(9094, "SSL"))
    d.rejects(d.client(9092, "SASL_SSL", ("cyd", "cyd-secret")))
    admin = d.client(9092, "SASL_SSL", ("admin", "admin-secret"))
    rule = ["User:ann", "all", "--topic", "t", "--host"]
    d.weir(admin, "acl", "allow", *rule, "127.0.0.0/8")
    d.weir(admin, "acl", "deny", *rule, "127.1.0.0/16")
    assert produce(ann, "t", b"x") is None
    d.weir(admin, "acl", "deny", *rule, "127.0.0.0/24")
    until("the range is denied", lambda: produce(ann, "t", b"x") == DENIED)
    assert d.run(admin, "acl", "deny", *rule, "localhost").returncode != 0


def bitnami(d):
    d.certificates()
    d.start(fixture("bitnami"), *add_scram("sam"))
    d.admits(d.client(9092, "SASL_SSL", ("ann", "änn-secret")))
    d.admits(d.client(9092, "SASL_SSL", ("dee", "dee\\secret")))
    d.admits(d.client(9092, "SASL_SSL", ("sam", "sam-secret"), SCRAM))
    for login in [("cyd", "cyd-secret"), ("ann", "'änn-secret'"), ("broker", "broker-secret")]:
        d.rejects(d.client(9092, "SASL_SSL", login))


def strimzi(d):
    d.certificates()
    d.write("users", "ann=änn-secret")
    os.environ["CERTS_STORE_PASSWORD"] = "store-secret"
    d.start(fixture("strimzi"))
    d.admits(d.client(9094, "SSL", certificate="node"))
    d.admits(d.client(9092, "SASL_PLAINTEXT", ("ann", "änn-secret")))
    d.rejects(d.client(9092, "SASL_PLAINTEXT", ("ann", "${strimzifile:/secrets/users:ann}")))
    d.rejects(d.client(9094, "SSL", certificate="mallory"))
    assert produce(d.client(9094, "SSL", certificate="alice"), "t", b"x") == DENIED


def connect(port, source="127.0.0.1"):
    """Opens a connection and sends ApiVersions."""
    connection = socket.create_connection(("127.0.0.1", port), source_address=(source, 0))
    connection.sendall(struct.pack(">ihhih", 10, 18, 0, 1, -1))
    return connection


def is_served(connection, seconds=60):
    connection.settimeout(seconds)
    try:
        return bool(connection.recv(1))
    except OSError:
        return False


def restrictions(d):
    d.start(
        fixture("stock").replace("listeners=", "listeners=FEW://localhost:9094,")
        + "listener.security.protocol.map=FEW:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT\n"
        "listener.name.few.max.connections=1\nmax.connections.per.ip.overrides=127.0.0.9:0\n"
        "delete.topic.enable=false\ngroup.consumer.max.session.timeout.ms=50000\n"
    )
    client = d.client(9092)
    assert produce(client, "t", b"x") is None
    assert error_of(d.admin(client).delete_topics(["t"])) == "TOPIC_DELETION_DISABLED"
    assert not is_served(connect(d.ports[9092], "127.0.0.9"))
    first = connect(d.ports[9094])
    assert is_served(first)
    second = connect(d.ports[9094])
    assert not is_served(second, 1)
    first.close()
    assert is_served(second)
    d.weir(client, "config", "set", "broker", "1", "max.connections.per.ip.overrides=127.0.0.8:0")
    until("the limit holds", lambda: not is_served(connect(d.ports[9092], "127.0.0.8")))
    d.weir(client, "config", "set", "group", "g", "consumer.session.timeout.ms=50000")
    assert d.run(client, "config", "set", "group", "g", "consumer.session.timeout.ms=50001").stderr


def shadow(d):
    """The source is Weir or Kafka, and the shadow is always Weir."""
    guard = f"{AUTHORIZER}super.users=User:ANONYMOUS\n"
    d.start(fixture("stock") + guard, *add_scram("sam"))
    source, d.is_kafka = d.client(9092), False
    assert produce(source, "t", b"x") is None
    d.weir(source, "acl", "allow", "User:sam", "read", "--topic", "t")
    text = "listeners=PLAINTEXT://localhost:9094,SASL_PLAINTEXT://localhost:9095\n"
    text += f"sasl.enabled.mechanisms={SCRAM}\nweir.shadow.of=127.0.0.1:9092\n"

    def topics(client):
        listed = d.run(client, "topic", "list", "--format", "json")
        return json.loads(listed.stdout) if listed.returncode == 0 else None

    node = d.start(text, number=2)
    until("the shadow asks for an authorizer", lambda: "authorizer.class.name" in node.output())
    assert topics(d.client(9094)) == []
    node.stop()
    d.start(text + guard, number=2)
    until("the shadow names the missing user", lambda: "missing: sam" in node.output())
    d.weir(d.client(9094), "acl", "allow", "User:local", "read", "--topic", "t")
    node.stop()
    d.start(f"{text}{guard}weir.shadow.controllers=127.0.0.1:9093", number=2)
    sam = d.client(9095, "SASL_PLAINTEXT", ("sam", "sam-secret"), SCRAM)
    until("the user and the ACL are copied", lambda: topics(sam))
    d.weir(source, "acl", "remove", "--principal", "User:sam")
    until("the ACL is removed", lambda: topics(sam) == [])
    assert "User:local" in d.weir(d.client(9094), "acl", "list")
    d.weir(source, "user", "delete", "sam")
    until("the user is removed", lambda: topics(sam) is None)


def standalone_directory(d):
    """A directory that ran standalone from the stock file opens as a cluster of one."""
    client = d.client(9092)
    users = [*add_scram("sam"), *add_scram("gone")]
    node = d.start(fixture("stock") + "weir.standalone=true", *users)
    assert produce(client, "t", b"kept") is None
    d.weir(client, "user", "delete", "gone")
    for more in ("weir.standalone=true", ""):
        node.kill()
        d.start(fixture("stock") + more, *users)
        assert consume(client, "t") == b"kept"
        listed = d.weir(client, "user", "list")
        assert "sam" in listed and "gone" not in listed, listed
    assert is_served(connect(d.ports[9093]))


def dynamic_configuration_in_both_modes(d):
    """The dynamic value survives a kill, the loss of a disk, and the conversion into a cluster."""
    client, text = d.client(9092), fixture("stock") + "weir.clamp.replication.factor=true\n"
    dirs = ["--log.dirs", d.localize("/secrets/a,/secrets/b")]
    node = d.start(text + "weir.standalone=true", *dirs)
    assert produce(client, "old", b"x" * 2000) is None
    d.weir(client, "config", "set", "broker", "", "message.max.bytes=1000")
    assert produce(client, "old", b"x" * 2000) == "MSG_SIZE_TOO_LARGE"
    d.weir(client, "topic", "delete", "old")
    node.kill()
    shutil.rmtree(d.site.top / "a")
    for topic, more in [("standalone", "weir.standalone=true"), ("cluster", "")]:
        d.start(text + more, *dirs, "--message.max.bytes", "5000")
        assert error_of(d.admin(client).create_topics([NewTopic(topic, 1, 3)])) is None
        assert produce(client, topic, b"x" * 2000) == "MSG_SIZE_TOO_LARGE"
        assert produce(client, topic, b"x") is None
        until("the override is reported", lambda: "weir config set broker" in node.output())
        node.kill()


def many_topics(d):
    """A topic costs no more bytes when there are many, and each one survives a kill."""
    node = d.start("listeners=PLAINTEXT://127.0.0.1:9092\nweir.metrics.listen=127.0.0.1:9094")
    client, names = d.client(9092), [f"topic-{n}" for n in range(400)]
    admin, totals = d.admin(client), []
    for number, name in enumerate(names):
        if number % 50 == 0:
            page = HTTPConnection("127.0.0.1", d.ports[9094])
            page.request("GET", "/metrics")
            lines = page.getresponse().read().decode().splitlines()
            totals.append(sum(float(x.split()[1]) for x in lines if x.startswith(WRITTEN)))
        assert error_of(admin.create_topics([NewTopic(name, 1, 1)])) is None
        if number == 380:
            assert error_of(admin.delete_topics(["topic-0"])) is None
    # A catalog below 8 KiB, about 230 topics, is rewritten whole.
    assert 0 < totals[7] - totals[6] < totals[3] - totals[2], totals
    assert set(admin.list_topics().topics) == set(names[1:])
    assert produce(client, names[-1], b"kept") is None
    node.kill()
    node.start().ready()
    assert set(d.admin(client).list_topics().topics) == set(names[1:])
    assert consume(client, names[-1]) == b"kept"


def scram_only_cluster(d):
    """Every listener uses SCRAM, and the sessions between the nodes expire every two seconds."""
    module = "org.apache.kafka.common.security.scram.ScramLoginModule required"
    d.write("jaas", f'KafkaServer {{ {module} username="node" password="node-secret"; }};')
    for n in (1, 2):
        d.start(
            f"process.roles=broker,controller\nnode.id={n}\ndefault.replication.factor=2\n"
            "controller.quorum.voters=1@127.0.0.1:9095,2@127.0.0.1:9096\nmin.insync.replicas=2\n"
            f"listeners=SASL_PLAINTEXT://127.0.0.1:909{n},CONTROLLER://127.0.0.1:909{n + 4}\n"
            "listener.security.protocol.map=CONTROLLER:SASL_PLAINTEXT\n"
            f"sasl.enabled.mechanisms={SCRAM}\nsasl.mechanism.controller.protocol={SCRAM}\n"
            f"sasl.mechanism.inter.broker.protocol={SCRAM}\n"
            "listener.name.controller.connections.max.reauth.ms=2000\n"
            "java.security.auth.login.config=/secrets/jaas\n",
            *add_scram("sam"),
            number=n,
            wait=False,
        )
    for node in d.site.running():
        node.ready()
    time.sleep(5)
    d.admits(d.client(9091, "SASL_PLAINTEXT", ("sam", "sam-secret"), SCRAM))


def controller_without_authorizer(d):
    guard = f"{AUTHORIZER}super.users=User:ANONYMOUS\n"
    text = "process.roles=controller\nlisteners=CONTROLLER://127.0.0.1:9093\n"
    text += "controller.quorum.voters=1@127.0.0.1:9093\ndelete.topic.enable=false\n"
    controller = d.start(text + guard)
    d.start(fixture("stock-broker") + guard, number=2)
    client = d.client(9094)
    assert error_of(d.admin(client).delete_topics(["t"])) == "TOPIC_DELETION_DISABLED"
    d.weir(client, "acl", "allow", "User:a", "read", "--topic", "t")
    controller.stop()
    assert d.start(text, wait=False).process.wait(90) == 1
    assert "authorizer.class.name" in controller.output()


def large_batch_and_unclean_election(d):
    more = "message.max.bytes=2147483647\nsocket.request.max.bytes=2147483647\n"
    more += "log.segment.bytes=2147483647\nconnections.max.idle.ms=-1\n"
    more += "replica.fetch.max.bytes=1024\nreplica.fetch.response.max.bytes=2048\n"
    more += "unclean.leader.election.enable=true\n"
    first = d.start(fixture("stock") + more)
    second = d.start(fixture("stock-broker") + more, number=2)
    client, value = d.client(9092), os.urandom(1 << 20) * 105
    topic = NewTopic("t", 1, replica_assignment=[[2, 1]], config={"min.insync.replicas": "2"})
    assert error_of(d.admin(client).create_topics([topic])) is None
    assert produce(client, "t", value) is None
    first.kill()
    second.kill()
    first.start().ready()
    second.start().ready()
    assert consume(client, "t") == value

    third = fixture("stock-broker").replace("node.id=2", "node.id=3").replace("9094", "9095")
    third, admin = d.start(third, number=3), d.admin(client)
    assert error_of(admin.create_topics([NewTopic("u", 1, replica_assignment=[[2, 3]])])) is None
    third.stop()
    second.kill()
    third.start().ready()
    until("broker 3 leads", lambda: admin.list_topics("u").topics["u"].partitions[0].leader == 3)


def settings(_site):
    """The table has every setting that Kafka defines, with Kafka's default."""
    source = FILES.parent / "KafkaSettings.java"
    listed = subprocess.run([*JAVA, source], check=True, capture_output=True, text=True)
    table = (TOP / "engine/metadata/src/kafka_settings.txt").read_text().splitlines()
    missing = [line for line in listed.stdout.splitlines() if line not in table]
    assert listed.stdout and not missing, missing


BOTH = [stock, confluent, bitnami, strimzi, restrictions, shadow]
ONLY_WEIR = [
    standalone_directory,
    dynamic_configuration_in_both_modes,
    many_topics,
    scram_only_cluster,
    controller_without_authorizer,
    large_batch_and_unclean_election,
    planted_secrets,
]


def on(scenario, is_kafka):
    return lambda site: scenario(Deployment(site, is_kafka))


if KAFKA_LIBS:
    main({f"kafka {one.__name__}": on(one, True) for one in BOTH} | {"settings": settings})
else:
    main({one.__name__: on(one, False) for one in BOTH + ONLY_WEIR})
