"""Three nodes with three replicas of each partition. Each figure is the sum of the nodes."""

import signal
from functools import partial

from catalog import Figure, Suite, Trial
from client import TIMEOUT_MS, batch, produce
from meter import wait_until_quiet
from processes import eventually
from protocol import Request, elements, require
from suite_storage import blob
from suite_topics import idle_figure

CLUSTER, MOVES = Suite("cluster", None, nodes=3), Suite("moves", None, nodes=3)
SUITES = [CLUSTER, MOVES]
# The node that stops. The client is connected to node 0.
STOPPED = 2
LEADER_NOT_AVAILABLE = 5
of_partitions = CLUSTER.feature(10_000, "{} partitions")


def has_isr(t: Trial, nodes: set[int]) -> bool:
    """Whether these nodes are the ISR of every partition, and one of them is its leader."""
    response = t.send(Request("Metadata", [LEADER_NOT_AVAILABLE], topics=None))
    partitions = elements(response, "topics.partitions")
    return all(p["leader_id"] in nodes == set(p["isr_nodes"]) for p in partitions)


def replicate(t: Trial) -> None:
    """Ensures that all nodes run, and are in the ISR of all partitions."""
    for node in t.brokers.nodes:
        if node.is_stopped:
            node.start()
            node.wait_until_serving(3)
    t.wide_topics(t.n)
    eventually(lambda: require(has_isr(t, {0, 1, 2}), "a replica is outside the ISR"))


@of_partitions
def cluster_idle(t: Trial) -> Figure:
    return idle_figure(t)


@CLUSTER.feature(10_000, "{} partitions with one record")
def cluster_memory(t: Trial) -> Figure:
    for topic in t.wide_topics(t.n):
        t.fill(topic, batch(1))
    wait_until_quiet(t.brokers.cpu_s)
    return Figure(sum(1024 * node.proc_field("status", "VmRSS") for node in t.brokers.nodes), "B")


@CLUSTER.feature(10_000, "beside {} partitions")
def cluster_busy_partition(t: Trial) -> None:
    topic = t.wide_topics(t.n)[0]
    leader, partitions = next(iter(t.leaders(topic).items()))
    request = produce(topic, partitions[:1], batch(1), acks=-1)
    t.time_request(request, "responses.partition_responses", 1, connections=[leader])


def time_stop(t: Trial, how: signal.Signals) -> None:
    replicate(t)
    t.meter.once(partial(t.brokers.nodes[STOPPED].stop, how), partial(has_isr, t, {0, 1}))


@of_partitions
def controlled_shutdown(t: Trial) -> None:
    time_stop(t, signal.SIGTERM)


@of_partitions
def failover(t: Trial) -> None:
    time_stop(t, signal.SIGKILL)


@of_partitions
def rejoin_after_crash(t: Trial) -> None:
    replicate(t)
    t.brokers.nodes[STOPPED].stop(signal.SIGKILL)
    eventually(lambda: require(has_isr(t, {0, 1}), "the killed node is still in the ISR"))
    t.meter.once(t.brokers.nodes[STOPPED].start, partial(has_isr, t, {0, 1, 2}))


@MOVES.feature(500, "{} MB")
def reassignment(t: Trial) -> None:
    """Moves ten partitions of one replica from node 0 to node 1."""
    topic, partitions = "moved", range(10)
    placed = [{"partition_index": partition, "broker_ids": [0]} for partition in partitions]
    created = {"name": topic, "num_partitions": -1, "replication_factor": -1, "assignments": placed}
    t.call("CreateTopics", topics=[created], timeout_ms=TIMEOUT_MS)
    t.wait_until_online(topic)
    t.fill(topic, blob(100_000), t.n)
    moves = [{"partition_index": partition, "replicas": [1]} for partition in partitions]
    t.meter.once(
        partial(
            t.call, "AlterPartitionReassignments", topics=[{"name": topic, "partitions": moves}]
        ),
        lambda: all(p["replica_nodes"] == [1] for p in t.metadata([topic])[0]["partitions"]),
    )
