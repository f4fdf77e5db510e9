"""A cluster of Apache Kafka and Weir: copies on both, leaders on both, kill -9 of either, partitions moved there and back.

Arguments: Kafka's address, its controller's, the program weir, a directory, the classes of Kafka, how many kills, Kafka's
process. Several controllers are to be Weir's: they, and Kafka, are started here.
What was acknowledged with acks=all is there in the end, once, in its order, whoever leads.
"""

import atexit
import glob
import json
import os
import random
import re
import shutil
import signal
import struct
import subprocess
import sys
import time
from collections import Counter

from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from members import KINDS, Member, exchange
from ports import Server, free_port
from witness import Diary, Keeper, Transactor, Worker, Writer, add_brokers, read, say, until

# Where each broker stands: consumers are sent to the one in their rack (KIP-392).
RACKS = {1: "east", 5: "west", 6: "north"}
KAFKA, CONTROLLER, WEIR, HOME, CLASSES, KILLS, PROCESS = sys.argv[1:8]
CONTROLLERS = {11 + place: address for place, address in enumerate(CONTROLLER.split(","))} if "," in CONTROLLER else {}

WEIRS = {5: free_port(), 6: free_port()}
ALL = ",".join([KAFKA] + [f"127.0.0.1:{port}" for port in WEIRS.values()])
TOPIC, PARTITIONS = "mixed", 3
# Of Weir's brokers: the default.
SESSION_S = 9
CUTS = "WEIR_OWN_NETWORK" in os.environ
# For the check: a move there and back, and one kill.
QUICK = KILLS == "1"
Diary.kafka = KAFKA
rng = random.Random(int(os.environ.get("WEIR_SEED", "1")))


def java(name):
    return ["java", "-Xmx200M", "-XX:TieredStopAtLevel=1", "-cp", f"{CLASSES}/*", f"org.apache.kafka.tools.{name}"]


def tool(name, *arguments):
    """One of Kafka's own tools."""
    ran = subprocess.run(java(name) + list(arguments), capture_output=True, text=True, timeout=90)
    assert ran.returncode == 0, f"{name} {arguments}: {ran.stdout} {ran.stderr}"
    return ran.stdout


class Weir(Server):
    """A broker of the cluster."""

    def __init__(self, node):
        self.node = node
        command = (
            [WEIR, "serve", "--process.roles", "broker", "--node.id", str(self.node)]
            + ["--controller.quorum.bootstrap.servers", CONTROLLER, "--weir.tail.cache.bytes", "16777216"]
            + ["--broker.heartbeat.interval.ms", "500", "--broker.rack", RACKS[self.node], "--replica.selector.class", "RackAwareReplicaSelector"]
            + ["--broker.session.timeout.ms", "3000"]
            # As Kafka has them: whoever is asked first makes these topics, and all count with them.
            + ["--offsets.topic.num.partitions", "4", "--transaction.state.log.num.partitions", "4"]
            + ["--listeners", f"127.0.0.1:{WEIRS[self.node]}", "--log.dirs", ",".join(self.dirs())]
        )
        super().__init__(node, os.path.join(HOME, f"weir-{node}.log"), command)
        self.start()

    def dirs(self):
        home = os.path.join(HOME, f"weir-{self.node}")
        return [home] if self.node == 5 else [f"{home}/a", f"{home}/b"]


class Controller(Server):
    """A controller of Weir, which has no records."""

    def __init__(self, node):
        self.node = node
        command = (
            [WEIR, "serve", "--process.roles", "controller", "--node.id", str(self.node)]
            + ["--controller.quorum.bootstrap.servers", CONTROLLER, "--broker.session.timeout.ms", "3000"]
            + ["--listeners", f"CONTROLLER://{CONTROLLERS[self.node]}", "--log.dirs", self.home()]
        )
        super().__init__(node, self.home() + ".log", command)
        self.start()

    def home(self):
        return os.path.join(HOME, f"controller-{self.node}")

    def cluster_id(self):
        with open(os.path.join(self.home(), "__cluster_metadata-0", "controller.json")) as kept:
            return json.load(kept)["cluster_id"]


def active_controller():
    """The node.id of the one that decides."""
    command = [WEIR, "cluster", "describe", "--format", "json", "-b", ALL]
    rows = json.loads(subprocess.run(command, capture_output=True, check=True, timeout=30).stdout)
    return next(row["value"] for row in rows if row["name"] == "active controller")


def kill_a_controller(controllers):
    """The active one, as often as another one."""
    node = active_controller() if rng.random() < 0.5 else rng.choice(list(controllers))
    controllers[node].kill()
    time.sleep(rng.random() * 3)
    controllers[node].start()


class Kafka:
    """The broker of Apache Kafka, which may also be the only controller. Who started it stops it, unless it was killed here."""

    def __init__(self):
        self.process = None

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()
        else:
            os.kill(int(PROCESS), signal.SIGKILL)

    def format(self, cluster_id):
        """For a cluster that others control."""
        command = ["java", "-cp", f"{CLASSES}/*", "kafka.tools.StorageTool", "format", "-t", cluster_id]
        ran = subprocess.run(command + ["-c", os.path.join(HOME, "server.properties")], capture_output=True, text=True)
        assert ran.returncode == 0, ran.stdout + ran.stderr

    def start(self):
        log = open(os.path.join(HOME, "kafka-again.log"), "a")
        command = ["java", "-Xmx700M", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", f"{CLASSES}/*", "kafka.Kafka"]
        self.process = subprocess.Popen(command + [os.path.join(HOME, "server.properties")], stdout=log, stderr=log)

    def end(self):
        if self.process:
            self.kill()


def partitions(topic):
    return AdminClient({"bootstrap.servers": KAFKA}).list_topics(topic, timeout=10).topics[topic].partitions


def all_in_sync(topic):
    return lambda: all(len(p.isrs) == len(p.replicas) and p.leader >= 0 for p in partitions(topic).values())


def plan_file(topic, replicas, **more):
    plan = {"version": 1, "partitions": [{"topic": topic, "partition": p, "replicas": r} | more for p, r in replicas.items()]}
    file = os.path.join(HOME, "plan.json")
    with open(file, "w") as out:
        json.dump(plan, out)
    return file


def reassign(topic, replicas, *more):
    file = plan_file(topic, replicas)
    return tool("reassign.ReassignPartitionsCommand", "--bootstrap-server", KAFKA, "--reassignment-json-file", file, *more)


def elect(topic, count):
    """Has the first replica of each partition lead."""
    file = os.path.join(HOME, "elected.json")
    with open(file, "w") as out:
        json.dump({"partitions": [{"topic": topic, "partition": partition} for partition in range(count)]}, out)
    of = ["--election-type", "PREFERRED", "--path-to-json-file", file]
    tool("LeaderElectionCommand", "--bootstrap-server", KAFKA, *of)


def coordinator(port, name, kind):
    """Which broker has the coordinator of a name, as the one on this port says (FindCoordinator 1; 0: group, 1: transactions)."""
    text = name.encode()
    request = struct.pack(">hhih", 10, 1, 1, -1) + struct.pack(">h", len(text)) + text + struct.pack(">b", kind)
    answer = exchange(port, request)
    error, message_bytes = struct.unpack(">hh", answer[8:12])
    return None if error else struct.unpack(">i", answer[12 + max(message_bytes, 0):][:4])[0]


def check_coordinators():
    """All brokers send the clients of a name to the same one."""
    ports = [int(KAFKA.rsplit(":", 1)[1])] + list(WEIRS.values())
    for kind in [0, 1]:
        # The topic is made when somebody asks first.
        until("coordinators", lambda: all(coordinator(port, "first", kind) for port in ports))
        for number in range(40):
            def agree():
                told = {coordinator(port, f"name-{number * 7919}", kind) for port in ports}
                assert len(told) == 1 and None not in told, told
                return True
            until(f"one coordinator of name-{number * 7919}, {kind}", agree)


def check_settings():
    """A Weir refuses the changes of settings that Kafka's broker keeps from the controller, and hands on the others."""
    topic, brokers = (2, TOPIC), (4, "")
    text = lambda value: b"\xff\xff" if value is None else struct.pack(">h", len(value)) + value.encode()

    def refused(port, *changes):
        """The kinds of resources that are (IncrementalAlterConfigs 0). Nothing is changed."""
        request = struct.pack(">hhihi", 44, 0, 1, -1, len(changes))
        for (kind, name), setting, value in changes:
            request += bytes([kind]) + text(name) + struct.pack(">i", 1) + text(setting) + b"\0" + text(value)
        rest, told = exchange(port, request + b"\1")[12:], {}
        while rest:
            error, message_bytes = struct.unpack(">hh", rest[:4])
            rest = rest[4 + max(message_bytes, 0) :]
            told[rest[0]], rest = bool(error), rest[3 + rest[2] :]
        return told

    wrong = [("min.insync.replicas", "two"), ("log.retention.ms", "0"), ("log.retention.hours", "720"), ("log.retention.minutes", "9")]
    wrong += [("log.roll.hours", "9"), ("offsets.retention.minutes", "9"), ("auto.create.topics.enable", "false"), ("log.segment.bytes", "2048")]
    for port in [int(KAFKA.rsplit(":", 1)[1]), WEIRS[5]]:
        for change in wrong:
            assert refused(port, (brokers, *change), (topic, "retention.ms", "9")) == {4: True, 2: False}, (port, change)
        assert refused(port, (topic, "retention.ms", None)) == {2: True}, port
        assert refused(port, (brokers, "log.retention.ms", "9")) == {4: False}, port
        # Kafka accepts these values, so Weir accepts them too.
        for change in [("message.max.bytes", "104857600"), ("log.segment.bytes", "2000000000")]:
            assert refused(port, (brokers, *change)) == {4: False}, (port, change)


def placed(topic):
    return {index: one.replicas for index, one in partitions(topic).items()}


def place(topic, replicas):
    """Moves its partitions, and has the first replica of each lead."""
    plan = plan_file(topic, replicas)
    subprocess.run([WEIR, "cluster", "-b", KAFKA, "reassign", "execute", plan], check=True, capture_output=True, timeout=60)
    is_led = lambda: all((one.leader, one.replicas) == (replicas[index][0], replicas[index]) for index, one in partitions(topic).items())
    until("other coordinators", lambda: hand_leadership_back() or is_led())


def hand_over_what_only_weir_writes(controllers):
    """Kafka's coordinators read logs that end in an empty batch, and a producer's record with Weir's tagged field."""
    text = lambda value: struct.pack(">h", len(value)) + value.encode()
    name, topics = "handed-over", ["__consumer_offsets", "__transaction_state"]

    def next_epoch(port, producer):
        """InitProducerId 3: the error, and who it is from then on."""
        head = struct.pack(">hhihb", 22, 3, 1, -1, 0) + bytes([len(name) + 1]) + name.encode()
        error, *told = struct.unpack(">hqh", exchange(port, head + struct.pack(">iqhb", 60000, *producer, 0))[9:21])
        return error, tuple(told)

    def ask(port, key, version, head, tail):
        """OffsetCommit or OffsetFetch, of one partition: what is told of it."""
        topic = struct.pack(">i", 1) + text(TOPIC) + struct.pack(">ii", 1, 0)
        return exchange(port, struct.pack(">hhih", key, version, 1, -1) + text(name) + head + topic + tail)[4 + len(topic) :]

    has_offset = lambda port: ask(port, 9, 1, b"", b"") == struct.pack(">qhh", 77, 0, 0)
    granted = lambda port, producer: until("an epoch", lambda: (told := next_epoch(port, producer))[0] == 0 and told[1])
    before, kafka = {topic: placed(topic) for topic in topics}, int(KAFKA.rsplit(":", 1)[1])
    for topic in topics:
        place(topic, dict.fromkeys(before[topic], [5, 6]))
    outside = struct.pack(">i", -1) + text("") + struct.pack(">q", -1)
    until("a commit", lambda: ask(WEIRS[5], 8, 2, outside, struct.pack(">qh", 77, 0)) == bytes(2))
    first = granted(WEIRS[5], (-1, -1))
    second = granted(WEIRS[5], first)
    # Who hears no controller for a session shows by an empty batch that it still leads, before it answers.
    deciders = [controller.process.pid for controller in controllers.values()] or [int(PROCESS)]
    try:
        for decider in deciders:
            os.kill(decider, signal.SIGSTOP)
        time.sleep(SESSION_S + 1)
        assert has_offset(WEIRS[5])
        assert (told := next_epoch(WEIRS[5], first)) == (0, second), (told, first, second)
        # 47: fenced. A refusal writes no record.
        assert next_epoch(WEIRS[5], (second[0], 99))[0] == 47
    finally:
        for decider in deciders:
            os.kill(decider, signal.SIGCONT)
    until("copies after a pause of the controllers", whole, 120)
    for topic in topics:
        place(topic, dict.fromkeys(before[topic], [1, 5, 6]))
        told = tool("DumpLogSegments", "--files", ",".join(glob.glob(f"{HOME}/data/{topic}-[0-3]/*.log")))
        assert re.search(r"count: 0 .*isvalid: true\s*(Dumping|$)", told), told
    until("the offset at Kafka", lambda: has_offset(kafka))
    assert granted(kafka, second) == (second[0], second[1] + 1)
    for topic in topics:
        place(topic, before[topic])


def hand_over_groups():
    """Members stay, with what they have, while their coordinators go from Kafka to Weir and back: each reads the other's records."""
    ports, members, had = WEIRS | {1: int(KAFKA.rsplit(":", 1)[1])}, [], {}
    before = placed("__consumer_offsets")

    def has(member, port):
        error = member.beat(port)
        # 14 to 16: the coordinator is not there yet.
        if error not in (0, 14, 15, 16):
            sys.exit(f"the member of {member.group} is refused with {error}")
        command = [WEIR, "group", "members", member.group, "--format", "json", "-b", KAFKA]
        (row,) = json.loads(subprocess.run(command, capture_output=True, check=True, timeout=60).stdout)
        if not error and not row["assignment"] and member.group in had:
            sys.exit(f"the member of {member.group} has lost its partitions")
        return not error and row["assignment"] and [row[name] for name in ("consumer_id", "client_id", "host", "assignment")]

    for step, leader in enumerate([1, 5, 1, 6]):
        place("__consumer_offsets", {index: sorted(ports, key=lambda node: node != leader) for index in before})
        members += [Member(kind, f"{kind}-of-{leader}", TOPIC) for kind in KINDS if step < 2]
        for member in members:
            now = until(f"{member.group} at broker {leader}", lambda: has(member, ports[leader]))
            assert had.setdefault(member.group, now) == now, f"{member.group} had {had[member.group]}, and has {now} at broker {leader}"
    place("__consumer_offsets", before)


def share(count):
    """Java's consumer takes each record of a new topic once, whoever leads its partitions and coordinates."""
    admin = AdminClient({"bootstrap.servers": KAFKA})
    admin.create_topics([NewTopic("shared", 6, 2)])["shared"].result(30)
    subprocess.run([WEIR, "config", "set", "group", "sharers", "share.auto.offset.reset=earliest", "-b", KAFKA], check=True)
    producer = Producer({"bootstrap.servers": ALL, "acks": "all"})
    for number in range(count):
        producer.produce("shared", str(number), partition=number % 6)
    assert producer.flush(30) == 0
    told = tool("VerifiableShareConsumer", "--bootstrap-server", KAFKA, "--topic", "shared", "--group-id", "sharers",
                "--max-messages", str(count), "--verbose")
    records = [json.loads(line) for line in told.splitlines() if "record_data" in line]
    values = sorted(int(record["value"]) for record in records)
    assert values == list(range(count)), f"{len(set(values))} of {len(values)}: {told[-400:]}"


def whole():
    """No copy of anything is missing."""
    topics = AdminClient({"bootstrap.servers": KAFKA, "log_level": 0}).list_topics(timeout=10).topics.values()
    return all(len(p.isrs) == len(p.replicas) and p.leader >= 0 for topic in topics for p in topic.partitions.values())


def hand_leadership_back():
    """Else whoever is killed least leads and coordinates everything."""
    subprocess.run([WEIR, "cluster", "elect-leaders", "-b", KAFKA], capture_output=True, timeout=60)


def shadow(weir):
    """A broker that stays fenced copies a partition, and the move to it is taken back."""
    weir.stop()
    weir.start("--weir.replica.mode", "shadow")
    before = set(glob.glob(f"{HOME}/weir-{weir.node}/partitions/*"))
    # Kafka's tool knows no fenced brokers.
    plan, moves = plan_file("moved", {0: [1, weir.node]}), [WEIR, "cluster", "-b", KAFKA, "reassign"]
    subprocess.run([*moves, "execute", plan, "--throttle", "1000000"], check=True, timeout=60)
    segments = lambda: glob.glob(f"{HOME}/weir-{weir.node}/partitions/*/*.log")
    until("the shadow's copy", lambda: {os.path.dirname(segment) for segment in segments()} - before)
    assert partitions("moved")[0].isrs == [1]
    subprocess.run([*moves, "cancel", plan], check=True, timeout=60)
    until("a move taken back", lambda: partitions("moved")[0].replicas == [1])
    weir.stop()
    weir.start()
    until("copies after a shadow", whole, 90)


def between_disks(weir):
    """Kafka's tool has a partition come to one directory of a broker, and go on to the other."""
    for directory in weir.dirs():
        plan = plan_file("moved", {1: [weir.node, 1]}, log_dirs=[directory, "any"])
        moves = ["reassign.ReassignPartitionsCommand", "--bootstrap-server", KAFKA, "--reassignment-json-file", plan]
        tool(*moves, "--execute", "--replica-alter-log-dirs-throttle", "1000000")
        until(f"moved to {directory}", lambda: f"moved-1-{weir.node} completed successfully" in tool(*moves, "--verify"))


def back_to_kafka():
    """Kafka copies from Weir a log whose start is deleted."""
    admin = AdminClient({"bootstrap.servers": KAFKA, "log_level": 0})
    admin.create_topics([NewTopic("deleted", 1, replica_assignment=[[5]])])["deleted"].result(30)
    write("deleted", range(50))
    write("deleted", range(50, 100))
    until("deleted records", lambda: [one.result(30) for one in admin.delete_records([TopicPartition("deleted", 0, 50)]).values()])
    plan = plan_file("deleted", {0: [1]})
    subprocess.run([WEIR, "cluster", "-b", KAFKA, "reassign", "execute", plan], check=True, capture_output=True, timeout=60)
    until("a log without its start at Kafka", lambda: partitions("deleted")[0].replicas == [1])
    assert [number for _, number in read(ALL, "deleted", 1, start=50)[0]] == list(range(50, 100))


def within_a_gap(kafka, weirs):
    """Kafka's copy ends where compaction has left nothing at Weir, which leads: it gets on from there."""
    admin = AdminClient({"bootstrap.servers": KAFKA, "log_level": 0})
    settings = {"cleanup.policy": "compact", "segment.ms": "1000", "min.cleanable.dirty.ratio": "0"}
    admin.create_topics([NewTopic("gaps", 1, replica_assignment=[[5, 1]], config=settings)])["gaps"].result(30)
    keeper = Keeper(ALL, "gaps")
    keeper.start()
    until("records at Kafka", lambda: len(keeper.acknowledged) > 10)
    kafka.kill()
    end = max(keeper.acknowledged.values())
    until("a gap", lambda: read(ALL, "gaps", 1)[0][0][0] > end + 5, 120)
    keeper.ends = True
    # A copy has batches that stand for its gaps.
    plan, moves = plan_file("gaps", {0: [6, 5, 1]}), [WEIR, "cluster", "-b", ALL, "reassign"]
    until("a move", lambda: subprocess.run([*moves, "execute", plan], capture_output=True, timeout=60).returncode == 0)
    leaders = lambda: AdminClient({"bootstrap.servers": ALL, "log_level": 0}).list_topics("gaps", timeout=10).topics["gaps"].partitions[0]
    until("the copy of the other Weir", lambda: 6 in leaders().isrs)
    weirs[5].stop()
    kafka.start()
    until("Kafka behind a gap", lambda: 1 in leaders().isrs, 120)
    weirs[5].start()
    until("copies after a gap", whole, 120)
    keeper.check(lambda: read(ALL, "gaps", 1))


def write(topic, numbers):
    producer, errors = Producer({"bootstrap.servers": ALL, "acks": "all", "log_level": 0}), []
    for number in numbers:
        producer.produce(topic, str(number), on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(60) == 0 and not any(errors), errors


def numbers_in(topic):
    return [number for _, number in read(ALL, topic, 1)[0]]


def segment_of(weir, topic):
    """The first file of its first partition, which Kafka has, too."""
    with open(f"{HOME}/data/{topic}-0/partition.metadata") as told:
        return min(glob.glob(f"{weir.dirs()[0]}/partitions/{told.read().split()[-1]}-0/*.log"))


def unclean(kafka, weir):
    """Kafka is elected though it lacks records: Weir gives them up. Then what rots at Weir comes back from Kafka."""
    admin = AdminClient({"bootstrap.servers": KAFKA, "log_level": 0})
    admin.create_topics([NewTopic("unclean", 1, replica_assignment=[[weir.node, 1]])])["unclean"].result(30)
    write("unclean", range(100))
    kafka.kill()
    producer = Producer({"bootstrap.servers": f"127.0.0.1:{WEIRS[weir.node]}", "acks": "all", "log_level": 0})
    producer.produce("unclean", "-1")
    # Where the only controller went with Kafka nobody says that Weir is alone in sync: the record is never committed.
    is_committed = producer.flush(30 if CONTROLLERS else 2) == 0
    assert is_committed == bool(CONTROLLERS)
    producer.purge()
    weir.kill()
    kafka.start()

    def is_elected():
        subprocess.run([WEIR, "cluster", "elect-leaders", "--unclean", "unclean", "-b", KAFKA], capture_output=True)
        return partitions("unclean")[0].leader == 1

    until("an unclean election", is_elected, 120)
    write("unclean", range(100, 200))

    def lead_again():
        weir.start()
        until("copies after an unclean election", whole, 120)
        until("Weir as the leader", lambda: hand_leadership_back() or partitions("unclean")[0].leader == weir.node)
        assert numbers_in("unclean") == list(range(200))

    lead_again()
    weir.stop()
    with open(segment_of(weir, "unclean"), "r+b", buffering=0) as file:
        before = file.read()
        os.pwrite(file.fileno(), b"rot", 70)
        lead_again()
        assert os.pread(file.fileno(), len(before), 0) == before


def troubles(kafka, weirs, controllers, writers, workers):
    """Until there were so many kills. The first ones are one of each kind."""
    done, first = Counter(), ["kill", "pause", "wipe", "kill of Kafka", "stop"] + ["cut"] * CUTS
    first = first[:1] if QUICK else first
    chances = {"kill": 80, "wipe": 8, "stop": 5, "pause": 4, "kill of Kafka": 3, "cut": 10 * CUTS}
    while first or done["kill"] + done["wipe"] + done["kill of Kafka"] < int(KILLS):
        kind = first.pop(0) if first else rng.choices(list(chances), chances.values())[0]
        weir = rng.choice(list(weirs.values()))
        if controllers and kind != "kill of Kafka" and rng.random() < 0.5:
            kill_a_controller(controllers)
            done["kill of a controller"] += 1
        if kind == "kill of Kafka":
            kafka.kill()
            kafka.start()
        elif kind == "cut":
            # Nothing reaches one listener, or nothing comes back; what its node asks of others goes on.
            port = rng.choice(f"{ALL},{CONTROLLER}".split(",")).rsplit(":", 1)[1]
            rule = ["pref", "10", rng.choice(["sport", "dport"]), port, "blackhole"]
            subprocess.run(["ip", "rule", "add", *rule], check=True)
            time.sleep(1 + rng.random() * 6)
            subprocess.run(["ip", "rule", "del", *rule], check=True)
        elif kind == "pause":
            weir.process.send_signal(signal.SIGSTOP)
            time.sleep(1 + rng.random() * 4)
            weir.process.send_signal(signal.SIGCONT)
        else:
            weir.stop() if kind == "stop" else weir.kill()
            if kind == "wipe":
                shutil.rmtree(os.path.join(HOME, f"weir-{weir.node}"))
            time.sleep(rng.random() * 2)
            weir.start()
            # It listens before it is a member again, and answers once it is.
            until(f"broker {weir.node} after a {kind}", lambda: coordinator(WEIRS[weir.node], "first", 0), 90)
        until(f"copies after a {kind}", whole, 180)
        if kind == "cut" and CONTROLLER.endswith(f":{port}"):
            # Kafka may have named no broker. A member that waits for a commit then cannot say so: it hears nothing of its log.
            for worker in workers:
                add_brokers(worker.consumer, ALL)
        for writer in writers:
            writer.goes_on(HOME)
        hand_leadership_back()
        done[kind] += 1
        if sum(done.values()) % 50 == 0:
            say(dict(done))
    say(dict(done))


def ask_kafkas_tools():
    at = f"127.0.0.1:{WEIRS[5]}"
    features = tool("FeatureCommand", "--bootstrap-server", at, "describe", "--node-id", "5")
    theirs = tool("FeatureCommand", "--bootstrap-server", KAFKA, "describe", "--node-id", "1")
    levels = lambda told: re.findall(r"kraft.version.*FinalizedVersionLevel: (\d+)", told)
    assert levels(features) == levels(theirs) != [], features + theirs
    assert re.search(r"metadata.version\s+SupportedMinVersion: 3.7-IV0", features), features
    versions = tool("BrokerApiVersionsCommand", "--bootstrap-server", at)
    assert all(f"(id: {node} rack: {rack}" in versions for node, rack in RACKS.items()), versions
    endpoints = tool("ClusterTool", "list-endpoints", "--bootstrap-server", at)
    assert all(str(port) in endpoints for port in WEIRS.values()), endpoints
    assert "LeaderId" in tool("MetadataQuorumCommand", "--bootstrap-server", at, "describe", "--status")
    # It ends by itself only where copies differ.
    options = ["--broker-list", ALL, "--topics-include", TOPIC, "--time", "-2", "--report-interval-ms", "500"]
    command = ["timeout", "90", *java("ReplicaVerificationTool"), *options]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as verifier:
        agree = any("max lag is 0" in line for line in verifier.stdout)
        verifier.terminate()
    assert agree, "kafka-replica-verification does not find the copies equal"


def compare_segments(weir):
    """Kafka's own reader finds the same batches in the files of a Weir that was stopped as in Kafka's."""
    def batches(files):
        told = tool("DumpLogSegments", "--files", ",".join(sorted(files)))
        return re.findall(r"baseOffset: (\d+) .*partitionLeaderEpoch: (\d+) .* crc: (\d+) isvalid: true", told)

    theirs = batches(glob.glob(f"{HOME}/data/{TOPIC}-0/*.log"))
    ours = batches([segment_of(weir, TOPIC)])
    assert theirs and ours == theirs, f"{len(ours)} batches of Weir are not the {len(theirs)} of Kafka"
    say(f"kafka-dump-log finds the same {len(ours)} batches on both")


def main():
    kafka, controllers = Kafka(), {node: Controller(node) for node in CONTROLLERS}
    atexit.register(kafka.end)
    for controller in controllers.values():
        atexit.register(controller.kill)
    for controller in controllers.values():
        until("a quorum", lambda controller=controller: controller.cluster_id())
        if not kafka.process:
            kafka.format(controller.cluster_id())
            kafka.start()
    weirs = {node: Weir(node) for node in WEIRS}
    for weir in weirs.values():
        atexit.register(weir.kill)
    admin = AdminClient({"bootstrap.servers": KAFKA})
    until("all brokers", lambda: len(admin.list_topics(timeout=10).brokers) == 3)
    say("three brokers: Kafka 1, Weir 5 and 6")
    assigned = ",".join(":".join(map(str, ([1, 5, 6] * 2)[p : p + 3])) for p in range(PARTITIONS))
    create = ["--bootstrap-server", f"127.0.0.1:{WEIRS[5]}", "--create", "--topic"]
    tool("TopicCommand", *create, TOPIC, "--replica-assignment", assigned, "--config", "min.insync.replicas=2")
    tool("TopicCommand", *create, "exact", "--replica-assignment", assigned, "--config", "min.insync.replicas=2")
    tool("TopicCommand", *create, "moved", "--replica-assignment", "1,1")
    until("copies", all_in_sync(TOPIC))
    check_coordinators()
    if not QUICK:
        hand_over_what_only_weir_writes(controllers)
        say("Kafka's coordinators read the empty batch and the tagged field of Weir's")
    # All is remembered, and read a dozen times: a long run writes more slowly.
    rest = max(0.002, int(KILLS) / 5000)
    writer, mover = Writer(ALL, TOPIC, PARTITIONS, rest), Writer(ALL, "moved", 2, rest)
    transactor, workers = Transactor(ALL, "exact", 3), [Worker(ALL, TOPIC, protocol) for protocol in ["classic", "consumer"]]
    transactor.rest += rest
    # With more, librdkafka can duplicate records after a leader change (docs/limitations.md).
    writer.in_flight = mover.in_flight = 1
    for thread in [transactor, *workers, writer, mover]:
        thread.start()

    check_settings()
    say("all brokers name the same coordinators, and refuse the same settings")
    for there, what in [([5], "to Weir"), ([6, 1], "to both"), ([1], "back to Kafka")]:
        reassign("moved", {0: there, 1: there}, "--execute")
        def is_moved():
            return all(sorted(p.replicas) == sorted(there) for p in partitions("moved").values())
        until(f"moved {what}", is_moved)
        say(f"partitions moved {what} while they are written")
    back_to_kafka()
    say("a log whose start is deleted moved to Kafka")

    if not QUICK:
        hand_over_groups()
        say("members of consumer, share and streams groups stay while their coordinators go between Kafka and Weir")
        share(1200)
        say("a share group gets each record once")
        between_disks(weirs[6])
        say("a partition moved between the disks of a Weir")
        shadow(weirs[5])
        say("a shadow copies and is never in sync; a throttled move is taken back")
    troubles(kafka, weirs, controllers, [writer, mover], workers)

    writer.ends = mover.ends = transactor.ends = True
    for thread in [writer, mover, transactor]:
        thread.join(150)
    transactor.check(lambda: read(ALL, "exact", 3))
    say(f"{len(transactor.committed)} transactions are whole, {len(transactor.aborted)} left no trace")
    for worker in workers:
        until(f"a {worker.protocol} group to the end", lambda: worker.polled >= writer.written(), 90 + Worker.STANDS_STILL_AFTER)
        worker.ends = True
        worker.join(30)
        assert not worker.wrong, f"a {worker.protocol} group went back: {worker.wrong[:3]}"
    mover.check(lambda: read(ALL, "moved", 2), "after the moves")
    if QUICK:
        writer.check(lambda: read(ALL, TOPIC, PARTITIONS), "after a kill")
        return say(f"{writer.written() + mover.written()} acknowledged records are there")
    for leader in [1, 5, 6]:
        order = [leader] + [node for node in [1, 5, 6] if node != leader]
        reassign(TOPIC, {p: order for p in range(PARTITIONS)}, "--execute")
        elect(TOPIC, PARTITIONS)
        until(f"leader {leader}", lambda: all(p.leader == leader for p in partitions(TOPIC).values()))
        writer.check(lambda: read(ALL, TOPIC, PARTITIONS), f"led by {leader}")
        for near in order:
            by_rack = lambda: read(ALL, TOPIC, PARTITIONS, RACKS[near], near)
            writer.check(by_rack, f"led by {leader}, read from {near}")
    say(f"{writer.written() + mover.written()} acknowledged records are there, whoever leads and whoever is read from")
    ask_kafkas_tools()
    # Weir compacts while Kafka is away, and so needs other controllers.
    if controllers:
        within_a_gap(kafka, weirs)
        say("Kafka gets on from within a gap that compaction has left")
    unclean(kafka, weirs[5])
    say("Weir gives up what an unclean leader lacks, and gets back from it what has rotted")
    for weir in weirs.values():
        weir.stop()
    compare_segments(weirs[5])


main()
