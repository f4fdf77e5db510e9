"""Controllers of Weir and of Apache Kafka in one quorum: its leadership moves to Kafka's and back, while records are written.

Arguments: the program weir, a directory, the classes of Kafka.
Three nodes of Weir begin. Two controllers of Apache Kafka get votes, Weir's lose theirs, and then the other way round. Topics are
made under both, a broker is killed under both, and what was acknowledged with acks=all is there in the end.
"""

import atexit
import json
import os
import subprocess
import sys
import time

from ports import free_port
from witness import Writer, read, say, until

WEIR, HOME, CLASSES = sys.argv[1:4]
NODES, THEIRS = (1, 2, 3), (101, 102)
PORTS = [free_port() for _ in range(8)]
BROKERS = dict(zip(NODES, PORTS[:3]))
CONTROLLERS = dict(zip(NODES + THEIRS, PORTS[3:]))
ALL = ",".join(f"127.0.0.1:{port}" for port in BROKERS.values())
processes = {}


def end_all():
    for process in processes.values():
        process.kill()
        process.wait()


atexit.register(end_all)


def controllers(nodes):
    return ",".join(f"127.0.0.1:{CONTROLLERS[node]}" for node in nodes)


def start(node):
    log = open(os.path.join(HOME, f"{node}.log"), "a")
    if node in THEIRS:
        command = ["java", "-Xmx300M", "-XX:+UseSerialGC", "-cp", f"{CLASSES}/*", "kafka.Kafka", properties(node)]
    else:
        command = [WEIR, "serve", "--process.roles", "broker,controller", "--node.id", str(node)]
        command += ["--controller.quorum.bootstrap.servers", controllers(NODES), "--log.dirs", os.path.join(HOME, str(node))]
        command += ["--listeners", f"127.0.0.1:{BROKERS[node]},CONTROLLER://127.0.0.1:{CONTROLLERS[node]}"]
        command += ["--default.replication.factor", "3", "--min.insync.replicas", "2", "--weir.tail.cache.bytes", "16777216"]
        command += ["--broker.session.timeout.ms", "3000", "--broker.heartbeat.interval.ms", "500"]
    processes[node] = subprocess.Popen(command, stdout=log, stderr=log)


def properties(node):
    path = os.path.join(HOME, f"{node}.properties")
    if not os.path.exists(path):
        with open(path, "w") as out:
            out.write(
                f"process.roles=controller\nnode.id={node}\ncontroller.quorum.bootstrap.servers={controllers(NODES)}\n"
                f"listeners=CONTROLLER://127.0.0.1:{CONTROLLERS[node]}\ncontroller.listener.names=CONTROLLER\n"
                f"listener.security.protocol.map=CONTROLLER:PLAINTEXT\nlog.dirs={os.path.join(HOME, str(node))}\n"
                "broker.session.timeout.ms=3000\ndefault.replication.factor=3\n"
            )
    return path


def java(name, *arguments):
    """One of Kafka's own tools."""
    command = ["java", "-Xmx200M", "-XX:TieredStopAtLevel=1", "-cp", f"{CLASSES}/*", name]
    ran = subprocess.run(command + list(arguments), capture_output=True, text=True, timeout=90)
    assert ran.returncode == 0, f"{name} {arguments}: {ran.stdout} {ran.stderr}"
    return ran.stdout or "done"


def weir(*arguments):
    ran = subprocess.run([WEIR, *arguments, "-b", ALL], capture_output=True, text=True, timeout=60)
    assert ran.returncode == 0, f"{arguments}: {ran.stdout} {ran.stderr}"
    return ran.stdout or "done"


def voters():
    """Who votes, the active one first."""
    rows = json.loads(weir("cluster", "controllers", "--format", "json"))
    active = next(row["controller"] for row in rows if row["role"] == "leader")
    return [active] + [row["controller"] for row in rows if row["role"] == "follower"]


def until_voters_are(wanted):
    def are():
        found = voters()
        assert sorted(found) == sorted(wanted), found
        return found[0]

    return until(f"{wanted} vote", are)


def take_votes(nodes):
    """The active one last, so that leadership moves once."""
    for node in sorted(nodes, key=lambda node: node == voters()[0]):
        until(f"the vote of {node} is taken", lambda: node not in voters() or weir("cluster", "remove-controller", str(node)))


def quotas(*words):
    """Kafka's tool asks one of Weir's brokers."""
    return java("org.apache.kafka.tools.ConfigCommand", "--bootstrap-server", ALL, "--entity-type", "clients", *words)


for node in NODES:
    start(node)
until_voters_are(NODES)
until("a topic", lambda: weir("topic", "create", "written", "--partitions", "3"))
cluster_id = next(row["value"] for row in json.loads(weir("cluster", "describe", "--format", "json")) if row["name"] == "cluster id")
writer = Writer(ALL, "written", 3)
writer.start()

for node in THEIRS:
    java("kafka.tools.StorageTool", "format", "--cluster-id", cluster_id, "--config", properties(node), "--no-initial-controllers")
    start(node)
    add = ["--command-config", properties(node), "--bootstrap-server", ALL, "add-controller"]
    until(f"Kafka's {node} has a vote", lambda: java("org.apache.kafka.tools.MetadataQuorumCommand", *add), 90)
    say(f"Apache Kafka's controller {node} votes with Weir's")
until_voters_are(NODES + THEIRS)
take_votes(NODES)
active = until_voters_are(THEIRS)
say(f"Apache Kafka's controller {active} is active, and none of Weir's votes")

weir("topic", "create", "under-kafka", "--partitions", "4")
until("a quota", lambda: quotas("--alter", "--entity-name", "somebody", "--add-config", "producer_byte_rate=1000"))
processes[2].kill()
processes[2].wait()
time.sleep(4)
start(2)
until("all copies after a kill", lambda: weir("cluster", "restart-check", "1"), 90)
say("a quota was set there, and a broker killed")

for node in NODES:
    until(f"{node} has its vote again", lambda: node in voters() or weir("cluster", "add-controller", f"127.0.0.1:{CONTROLLERS[node]}"))
take_votes(THEIRS)
say(f"Weir's controller {until_voters_are(NODES)} is active, and none of Apache Kafka's votes")
for node in THEIRS:
    processes.pop(node).kill()
weir("topic", "create", "under-weir", "--partitions", "4")
processes[3].kill()
processes[3].wait()
time.sleep(4)
start(3)
until("all copies after another kill", lambda: weir("cluster", "restart-check", "1"), 90)

assert "'somebody' are producer_byte_rate=1000" in quotas("--describe")
assert "somebody" not in quotas("--describe", "--entity-default")
writer.ends = True
writer.join(150)
topics = weir("topic", "list")
assert all(name in topics for name in ("written", "under-kafka", "under-weir")), topics
writer.check(lambda: read(ALL, "written", 3), "in the end")
say(f"{writer.written()} acknowledged records are there; the longest pause was {writer.pause:.2f} s")
