"""Runs `weir cluster balance` on real brokers, which are Apache Kafka's if KAFKA_LIBS is set."""

import json
import os
import re
import subprocess
from contextlib import contextmanager

from nodes import TOP, WEIR, Node, until
from runner import main

LOADGEN = os.environ.get("LOADGEN", str(TOP / "target/debug/loadgen"))
KAFKA_LIBS = os.environ.get("KAFKA_LIBS")
JAVA = ["java", "-Xmx400M", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", f"{KAFKA_LIBS}/*"]


def start(site, number, rack):
    """Node 1 is also the only controller."""
    node = site.nodes.get(number) or site.nodes.setdefault(number, Node(number, site.top))
    controller = f",CONTROLLER://{node.controller}" * (number == 1)
    settings = {
        "node.id": number,
        "process.roles": "broker" + ",controller" * (number == 1),
        "controller.quorum.voters": f"1@{site.nodes[1].controller}",
        "controller.listener.names": "CONTROLLER",
        "listeners": f"PLAINTEXT://{node.address}{controller}",
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
        "log.dirs": node.data,
        "broker.rack": rack,
        "min.insync.replicas": 2,
        "offsets.topic.num.partitions": 7,
    } | ({} if KAFKA_LIBS else {"weir.journal.bytes": 24 << 20})
    file = site.top / f"server-{number}.properties"
    file.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    if not KAFKA_LIBS:
        node.start("--config", str(file))
        return
    tool = [*JAVA, "kafka.tools.StorageTool", "format", "-t", "MkU3OEVBNTcwNTJENDM2Qg", "-c", file]
    subprocess.run(tool, check=True, capture_output=True)
    with node.log.open("ab") as log:
        line = ["setpriv", "--pdeathsig", "KILL", *JAVA, "kafka.Kafka", file]
        node.process = subprocess.Popen(line, stdout=log, stderr=log)


def brokers(site):
    """The rows of `weir cluster brokers` by id, or none while a broker does not respond."""
    done = site.run("cluster", "brokers", "--format", "json", "--timeout", "10s")
    return {} if done.returncode else {row["broker"]: row for row in json.loads(done.stdout)}


def start_all(site, racks):
    for number, rack in racks.items():
        start(site, number, rack)

    def are_unfenced():
        rows = brokers(site)
        return all(rows.get(number, {}).get("state") == "unfenced" for number in racks)

    until("the brokers are unfenced", are_unfenced, 180)


@contextmanager
def background(site, name, *line):
    """Yields the process and the file with its output, which a failure prints."""
    path = site.top / f"{name}.log"
    with path.open("wb") as log:
        line = ["setpriv", "--pdeathsig", "KILL", *line, "--bootstrap-server", site.servers()]
        process = subprocess.Popen(line, stdout=log, stderr=log)
    try:
        yield process, path
    except BaseException:
        print(f"--- {name}", *path.read_text().splitlines()[-40:], sep="\n")
        raise
    finally:
        process.kill()
        process.wait()


def is_level(site, numbers):
    """Whether these brokers hold all replicas, in sync and within 15% of the mean in bytes."""
    rows = brokers(site)
    sizes = [rows.get(number, {}).get("bytes") or 0 for number in numbers]
    mean = sum(sizes) / len(sizes)
    return (
        mean > 0
        and all(abs(size - mean) <= 0.15 * mean for size in sizes)
        and all(row["out_of_sync"] == 0 for row in rows.values())
        and all(row["replicas"] == 0 for number, row in rows.items() if number not in numbers)
    )


def has_no_throttle(site):
    """The marks of the rates on the lost broker 2 stay, so that its return removes those rates."""
    resources = [("topic", "orders"), *(("broker", str(node.id)) for node in site.running())]
    rows = [row for one in resources for row in site.table("config", "describe", *one)]
    values = [row["value"] for row in rows if "throttled" in row["name"]]
    return all(re.fullmatch(r"\d{10}:2", entry) for value in values for entry in value.split(","))


def watcher_fills_new_brokers_and_replaces_a_lost_one_under_load(site):
    start_all(site, {1: "a", 2: "b", 3: "c"})
    site.weir("topic", "create", "orders", "-p", "30", "-r", "3")
    watch = [WEIR, "cluster", "balance", "--watch", "--interval", "2s", "--replace-after", "10s"]
    load = [LOADGEN, "--topic", "orders", "--rate", "500", "--duration", "10m", "--quiet"]
    load += ["--enable-idempotence", "--warmup", "0s", "--output", str(site.top / "result")]
    with (
        background(site, "loadgen", *load) as (loadgen, _),
        background(site, "first", *watch) as (first, first_log),
    ):
        until("one watcher is active", lambda: "needs to move" in first_log.read_text())
        with background(site, "second", *watch) as (_, second_log):
            until("the other stands by", lambda: "standing by" in second_log.read_text())
            until("there is data", lambda: brokers(site).get(1, {}).get("bytes", 0) > 5_000_000)
            start_all(site, {4: "d", 5: "e"})
            until("five brokers are level", lambda: is_level(site, [1, 2, 3, 4, 5]), 120)
            assert "moves from" not in second_log.read_text()
            first.kill()
            site.nodes[2].kill()
            until("four brokers are level", lambda: is_level(site, [1, 3, 4, 5]), 180)
            until("no throttle is left", lambda: has_no_throttle(site))
        loadgen.terminate()
        loadgen.wait(120)
        result = json.loads((site.top / "result/result.json").read_text())
    assert not any("KAFKA_STORAGE_ERROR" in node.output() for node in site.nodes.values())
    verification = result["verification"]
    assert [verification[kind] for kind in ["lost", "duplicated", "damaged"]] == [0, 0, 0], result
    assert result["throughput"]["acknowledged_records"] > 5_000, result
    assert all(len(set(row["replicas"])) == 3 for row in site.table("cluster", "partitions"))


def one_run_repairs_racks_and_keeps_the_throttles_of_an_operator(site):
    start_all(site, {1: "a", 2: "a", 3: "b", 4: "b"})
    site.weir("topic", "create", "orders", "-p", "4", "-r", "2")
    pairs = enumerate([[1, 2], [2, 1], [3, 4], [4, 3]])
    partitions = [{"topic": "orders", "partition": at, "replicas": ids} for at, ids in pairs]
    plan = site.top / "plan.json"
    plan.write_text(json.dumps({"version": 1, "partitions": partitions}))
    site.weir("cluster", "reassign", "execute", str(plan))
    site.weir("cluster", "reassign", "verify", str(plan), "--wait")

    def violations():
        rows = json.loads(site.run("cluster", "health", "--format", "json").stdout)
        return next((row["status"], row["count"]) for row in rows if "rack" in row["check"])

    until("health warns", lambda: violations() == ("warning", 4))
    site.weir("config", "set", "topic", "orders", "leader.replication.throttled.replicas=0:1")
    site.weir("config", "set", "broker", "1", "leader.replication.throttled.rate=7000000")
    site.weir("cluster", "balance", "--execute", "--throttle", "5MB")
    until("health is content", lambda: violations() == ("ok", 0))

    def throttles():
        resources = [("topic", "orders"), *(("broker", str(number)) for number in range(1, 5))]
        rows = [row for one in resources for row in site.table("config", "describe", *one)]
        return [row["value"] for row in rows if "throttled" in row["name"]]

    until("only the operator's throttles are left", lambda: throttles() == ["0:1", "7000000"])


if __name__ == "__main__":
    scenarios = [
        watcher_fills_new_brokers_and_replaces_a_lost_one_under_load,
        one_run_repairs_racks_and_keeps_the_throttles_of_an_operator,
    ]
    main({scenario.__name__: scenario for scenario in scenarios})
