"""Three nodes, each in a network namespace with a disk of its own, and one trouble after the other, while clients go on.

Arguments: the program weir, a directory, how many troubles, a seed, and witness.go as a program if there is Go. Needs root; who starts it gives it namespaces of its own
for the network and for mounts, so that nothing of it outlives this program.
In the end what was acknowledged with acks=all is there, once, in its order, whoever leads; transactions are whole or not there.
"""

import atexit
import fcntl
import glob
import json
import os
import random
import shutil
import signal
import struct
import subprocess
import sys
import time
from collections import defaultdict

from ports import Server
from witness import Keeper, Transactor, Worker, Writer, read, say, until

WEIR, HOME, TROUBLES, SEED = sys.argv[1], sys.argv[2], int(sys.argv[3]), int(sys.argv[4])
NODES = (1, 2, 3)
CLIENTS = "192.0.2.254"
SERVERS = ",".join(f"192.0.2.{node}:9092" for node in NODES)
# Frames to it reach nobody: so packets vanish, as in a network that is cut.
NOBODY = "02:00:00:00:00:fe"
# EXT4_IOC_SHUTDOWN, without writing the file system's journal: nothing more reaches the device.
SHUT_DOWN, AT_ONCE = 0x8004587D, 2
TOPICS = {"written": 3, "exact": 3, "franz": 3}
rng = random.Random(SEED)


def run(*command):
    ran = subprocess.run(list(map(str, command)), capture_output=True, text=True, timeout=60)
    assert ran.returncode == 0, f"{' '.join(map(str, command))}: {ran.stdout}{ran.stderr}"
    return ran.stdout or "done"


def weir(*arguments):
    return run(WEIR, *arguments, "-b", SERVERS)


def make_network():
    # What is unmounted here goes from the nodes' namespaces, too.
    run("mount", "--make-rshared", "/")
    os.makedirs("/run/netns", exist_ok=True)
    run("mount", "-t", "tmpfs", "none", "/run/netns")
    run("ip", "link", "set", "lo", "up")
    run("ip", "link", "add", "hub", "type", "bridge")
    run("ip", "addr", "add", f"{CLIENTS}/24", "dev", "hub")
    run("ip", "link", "set", "hub", "up")


class Node(Server):
    """A machine: its place in the network, its disk, its broker that is a controller, too."""

    def __init__(self, node):
        self.node, self.name, self.address = node, f"n{node}", f"192.0.2.{node}"
        run("ip", "netns", "add", self.name)
        run("ip", "link", "add", f"to{node}", "type", "veth", "peer", "name", "eth0", "netns", self.name)
        run("ip", "link", "set", f"to{node}", "master", "hub", "up")
        run("ip", "-n", self.name, "addr", "add", f"{self.address}/24", "dev", "eth0")
        for link in ("lo", "eth0"):
            run("ip", "-n", self.name, "link", "set", link, "up")
        self.disk = os.path.join(HOME, self.name)
        os.makedirs(self.disk)
        with open(f"{self.disk}.ext4", "wb") as image:
            image.truncate(2 << 30)
        run("mkfs.ext4", "-q", "-m", "0", f"{self.disk}.ext4")
        os.makedirs(f"{self.disk}.memory")
        self.mount()
        super().__init__(node, f"{self.disk}.log")
        self.start()

    def mount(self):
        run("mount", "-o", "loop", f"{self.disk}.ext4", self.disk)
        run("mount", "-t", "tmpfs", "none", f"{self.disk}.memory")

    def cut_power(self):
        """Its memory is gone, and what its kernel had not written."""
        self.signal(signal.SIGSTOP)
        root = os.open(self.disk, os.O_RDONLY)
        fcntl.ioctl(root, SHUT_DOWN, struct.pack("I", AT_ONCE))
        os.close(root)
        self.kill()
        for place in (self.disk, f"{self.disk}.memory"):
            until(f"{place} unmounted", lambda: run("umount", place))
        self.mount()

    def start(self):
        controllers = ",".join(f"192.0.2.{node}:9093" for node in NODES)
        command = ["ip", "netns", "exec", self.name, WEIR, "serve", "--process.roles", "broker,controller", "--node.id", str(self.node)]
        command += ["--controller.quorum.bootstrap.servers", controllers, "--log.dirs", os.path.join(self.disk, "data")]
        command += ["--listeners", f"{self.address}:9092,CONTROLLER://{self.address}:9093", "--broker.rack", self.name]
        command += ["--default.replication.factor", "3", "--min.insync.replicas", "2", "--weir.tail.cache.bytes", "16777216"]
        command += ["--offsets.topic.num.partitions", "4", "--transaction.state.log.num.partitions", "4"]
        command += ["--replica.selector.class", "RackAwareReplicaSelector", "--broker.session.timeout.ms", "3000"]
        command += ["--weir.tail.shared", f"{self.disk}.memory"]
        command += ["--log.cleaner.backoff.ms", "2000", "--broker.heartbeat.interval.ms", "500", "--replica.lag.time.max.ms", "5000"]
        with self.log.open("a") as log:
            print(f"--- {time.time():.1f}: start", file=log)
        super().start(*command)

    def wipe(self):
        self.kill()
        shutil.rmtree(os.path.join(self.disk, "data"))

    def rot(self):
        """A bit flips in a file of its controller."""
        self.kill()
        files = glob.glob(os.path.join(self.disk, "data", "__cluster_metadata-0", "*"))
        with open(rng.choice(sorted(filter(os.path.getsize, files))), "r+b") as file:
            at = rng.randrange(os.path.getsize(file.name))
            os.pwrite(file.fileno(), bytes([os.pread(file.fileno(), 1, at)[0] ^ 1 << rng.randrange(8)]), at)

    def lose(self, address):
        """What this node sends to an address gets lost."""
        run("ip", "-n", self.name, "neigh", "replace", address, "lladdr", NOBODY, "nud", "permanent", "dev", "eth0")

    def find(self, address):
        run("ip", "-n", self.name, "neigh", "del", address, "dev", "eth0")

    def fill(self):
        """Its disk is full, whoever asks."""
        with open(os.path.join(self.disk, "ballast"), "wb") as ballast:
            while True:
                free = os.statvfs(self.disk)
                size = free.f_bavail * free.f_frsize
                if size < 4096:
                    return
                try:
                    os.posix_fallocate(ballast.fileno(), os.fstat(ballast.fileno()).st_size, max(size // 2, 4096))
                except OSError:
                    return

    def freeze(self):
        """Whatever it writes hangs."""
        run("fsfreeze", "--freeze", self.disk)

    def thaw(self):
        # It fails where nothing is frozen.
        subprocess.run(["fsfreeze", "--unfreeze", self.disk], capture_output=True)

    def empty(self):
        os.remove(os.path.join(self.disk, "ballast"))


def cut(*pairs):
    """Links that lose what goes from the first to the second."""
    return [(nodes[sender], nodes[receiver].address if receiver else CLIENTS) for sender, receiver in pairs]


def trouble(kind, node):
    """Begins it, and returns what ends it."""
    machine, others = nodes[node], [other for other in NODES if other != node]
    if kind == "kill":
        machine.kill()
        return machine.start
    if kind == "power cut":
        machine.cut_power()
        return machine.start
    if kind == "stop":
        machine.stop()
        return machine.start
    if kind == "wipe":
        machine.wipe()
        return machine.start
    if kind == "rot":
        machine.rot()
        return machine.start
    if kind == "pause":
        machine.signal(signal.SIGSTOP)
        return lambda: machine.signal(signal.SIGCONT)
    if kind == "full disk":
        machine.fill()
        return machine.empty
    if kind == "frozen disk":
        machine.freeze()
        return machine.thaw
    if kind == "kill all":
        for one in nodes.values():
            one.kill()
        return lambda: [one.start() for one in nodes.values()]
    links = {
        # Its clients still reach it.
        "cut from its peers": [(node, other) for other in others] + [(other, node) for other in others],
        "cut from all": [(node, other) for other in others + [None]] + [(other, node) for other in others],
        "cut from one": [(node, others[0]), (others[0], node)],
        "speaks to nobody": [(node, other) for other in others],
        "hears nobody": [(other, node) for other in others],
    }[kind]
    lost = cut(*links)
    for sender, address in lost:
        sender.lose(address)
    return lambda: [sender.find(address) for sender, address in lost]


KINDS = ["kill"] * 4 + ["pause", "pause", "stop", "wipe", "full disk", "kill all", "cut from its peers", "cut from all"]
KINDS += ["power cut", "power cut", "cut from one", "speaks to nobody", "hears nobody", "rot", "frozen disk"]


def rows(*arguments):
    return json.loads(weir(*arguments, "--format", "json"))


def whom():
    """Whoever leads a partition, the active controller, or anybody."""
    way = rng.randrange(3)
    try:
        if way == 0:
            return int(next(row["value"] for row in rows("cluster", "describe") if row["name"] == "active controller"))
        if way == 1:
            return int(rows("topic", "describe", "written")[0]["partitions"][0]["leader"])
    except (AssertionError, StopIteration, KeyError, ValueError, subprocess.TimeoutExpired):
        pass
    return rng.choice(NODES)


def is_whole():
    """Any node may go: every partition has all its copies, and every controller its vote."""
    return all(weir("cluster", "restart-check", node, "--allow-downtime") for node in NODES)


def errand(number):
    """What somebody asks of a cluster that is well."""
    kind = rng.choice(["topic", "elect", "move", "nothing"])
    if kind == "move":
        # Away from one node, and to all again: the next trouble may meet that half done.
        for copies in (2, 3):
            with open(os.path.join(HOME, "plan.json"), "w") as plan:
                json.dump({"version": 1, "partitions": [{"topic": "kept", "partition": 0, "replicas": rng.sample(NODES, copies)}]}, plan)
            until("a move", lambda: weir("cluster", "reassign", "execute", plan.name))
    if kind == "topic":
        # Where it is refused because it is there, an answer was lost.
        until("a topic", lambda: f"passing-{number}" in weir("topic", "list") or weir("topic", "create", f"passing-{number}", "--partitions", "3"))
        until("no topic", lambda: weir("topic", "delete", f"passing-{number}"))
    if kind == "elect":
        until("preferred leaders", lambda: weir("cluster", "elect-leaders"))


def check(what):
    """Whoever is read from."""
    for node in NODES:
        near = lambda: read(SERVERS, "written", TOPICS["written"], f"n{node}", within=300)
        writer.check(near, f"{what}, read near {node}")
    transactor.check(lambda: read(SERVERS, "exact", TOPICS["exact"], within=300))
    left = keeper.check(lambda: read(SERVERS, "kept", 1))
    say(f"compaction has left {left} of {max(keeper.acknowledged.values())} records, and the last of each key")
    for witness in second_opinions:
        print(file=witness.stdin, flush=True)
        told = witness.stdout.readline().strip()
        assert told.isdigit() and int(told), f"{what}: franz-go: {told}"
        say(f"franz-go finds its {told} acknowledged records")


def end_all():
    for node in nodes.values():
        node.thaw()
        node.signal(signal.SIGCONT)
        node.kill()


nodes = {}
make_network()
atexit.register(end_all)
for node in NODES:
    nodes[node] = Node(node)
for topic, partitions in TOPICS.items():
    until(f"the topic {topic}", lambda: weir("topic", "create", topic, "--partitions", partitions))
writer, transactor = Writer(SERVERS, "written", TOPICS["written"], 0.01), Transactor(SERVERS, "exact", TOPICS["exact"])
compacted = ["cleanup.policy=compact", "segment.ms=3000", "min.cleanable.dirty.ratio=0.01"]
until("the topic kept", lambda: weir("topic", "create", "kept", *[f"--config={setting}" for setting in compacted]))
keeper, worker = Keeper(SERVERS, "kept"), Worker(SERVERS, "written")
clients = [writer, transactor, keeper, worker]
# It ends with its input.
second_opinions = [subprocess.Popen([program, SERVERS, "franz"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) for program in sys.argv[5:]]
for client in clients:
    client.start()
until("records", writer.written)
say(f"three nodes and their clients; seed {SEED}")

pauses = defaultdict(list)
for number in range(TROUBLES):
    kind, node, seconds = rng.choice(KINDS), whom(), rng.choice([0.1, 1, 2, 4, 8])
    # Not where a disk is gone: two at once may take all that there is.
    second = rng.choice([other for other in NODES if other != node]) if kind not in ("wipe", "rot", "kill all") and rng.random() < 0.15 else None
    writer.longest_pause()
    ends = [trouble(kind, node)]
    if second:
        ends.append(trouble("kill", second))
    time.sleep(seconds)
    for end in ends:
        end()
    at = time.time()
    until(f"trouble {number}, {kind} of node {node} for {seconds} s" + (f" and kill of {second}" if second else "") + ": all copies", is_whole, 120)
    pause = writer.longest_pause()
    pauses[kind if not second else "two at once"].append(pause)
    also = f", node {second} killed with it" if second else ""
    say(f"{number}: {kind}, node {node}, {seconds} s{also}: {pause:.2f} s without an answer, all copies after {time.time() - at:.1f} s")
    errand(number)
    if number % 50 == 49:
        check(f"after {number + 1} troubles")
        say(f"{writer.written()} acknowledged records are there")

for client in clients[:3]:
    client.ends = True
    client.join(150)
until("a group to the end", lambda: worker.polled >= writer.written(), 120 + Worker.STANDS_STILL_AFTER)
worker.ends = True
worker.join(30)
assert not worker.wrong, f"a group went back: {worker.wrong[:3]}"
check("in the end")
say(f"{writer.written()} acknowledged records are there, once, in their order; {len(transactor.committed)} transactions whole, "
    f"{len(transactor.aborted)} without a trace, {transactor.begun - 1} producers began anew")
print("without an acknowledgement, in seconds:  median  longest  of")
for kind, seconds in sorted(pauses.items()):
    seconds.sort()
    print(f"  {kind:<37}  {seconds[len(seconds) // 2]:6.2f}  {seconds[-1]:7.2f}  {len(seconds)}")
