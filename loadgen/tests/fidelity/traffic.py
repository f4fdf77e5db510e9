"""Compares loadgen's traffic with that of Kafka's Java producer and consumer on three brokers.

Both get the same client properties and send the same records. KAFKA_LIBS names a directory with
Kafka's jars. Arguments select cases by name.
"""

import contextlib
import json
import os
import socket
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from counting_proxy import CountingProxy, Frame

HERE = Path(__file__).resolve().parent
WEIR = os.environ.get("WEIR", str(HERE.parents[2] / "target/debug/weir"))
LOADGEN = os.environ.get("LOADGEN", str(HERE.parents[2] / "target/debug/loadgen"))
TOLERANCE = 0.1
# docs/loadgen/methodology.md names this difference.
TOLERANCES = {"Fetch requests": 0.2}
# Java chooses partitions at random, so a case adds up rounds until its counts agree.
ROUNDS_MAX = 10
WARMUP_S, SECONDS, HANG_S = 3, 10, 300
APIS = {0: "Produce", 1: "Fetch", 24: "AddPartitionsToTxn", 26: "EndTxn"}
COMMON = """acks=all enable.idempotence=true enable.auto.commit=true auto.offset.reset=earliest
    client.id=fidelity"""


class Case(NamedTuple):
    properties: str
    rate: int = 1000
    partitions: int = 12
    flags: str = "--record-size 200"
    delays_ms: tuple[int, int, int] = (20, 20, 20)
    transaction_ms: int = 0


CASES = {
    "full-batches": Case("linger.ms=100", flags="--record-size 1024"),
    "keys": Case("linger.ms=50", flags="--record-size 200 --key uniform:1000"),
    "slow-broker": Case(
        "linger.ms=5", rate=2000, flags="--record-size 1024", delays_ms=(10, 10, 200)
    ),
    "transactions": Case(
        "linger.ms=50 batch.size=4096 isolation.level=read_committed", transaction_ms=500
    ),
    "zstd": Case(
        "linger.ms=200 batch.size=4096 compression.type=zstd",
        flags="--record-size 500 --payload json",
    ),
    "idle-partitions": Case(
        "linger.ms=100", rate=200, partitions=600, flags="--record-size 100 --key uniform:10"
    ),
}


def free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as stack:
        held = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [one.getsockname()[1] for one in held]


@contextlib.contextmanager
def cluster(top: Path, log: list[Frame]) -> Iterator[list[CountingProxy]]:
    """Starts three brokers that clients reach only through their proxies."""
    proxies = [CountingProxy(node, 0, log) for node in (1, 2, 3)]
    controller, *ports = free_ports(7)
    with contextlib.ExitStack() as stack:
        for proxy in proxies:
            proxy.port, inner = ports.pop(), f"INNER://127.0.0.1:{ports.pop()}"
            roles, listeners = "broker", f"OUTER://127.0.0.1:{proxy.port},{inner}"
            if proxy.broker == 1:
                roles += ",controller"
                listeners += f",QUORUM://127.0.0.1:{controller}"
            line = f"""serve --node.id {proxy.broker} --process.roles {roles}
                --controller.quorum.voters 1@127.0.0.1:{controller} --listeners {listeners}
                --advertised.listeners OUTER://{proxy.address},{inner}
                --inter.broker.listener.name INNER --controller.listener.names QUORUM
                --listener.security.protocol.map OUTER:PLAINTEXT,INNER:PLAINTEXT,QUORUM:PLAINTEXT
                --group.initial.rebalance.delay.ms 0 --weir.shards 1 --weir.durability os
                --weir.tail.shared none --log.dirs"""
            command = ["setpriv", "--pdeathsig", "KILL", WEIR, *line.split()]
            broker = subprocess.Popen(
                [*command, top / f"data-{proxy.broker}"],
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
            )
            stack.callback(stack.enter_context(broker).kill)
        line = f"--bootstrap-server {proxies[0].address} --replication-factor 3 --num-records 1"
        deadline = time.monotonic() + HANG_S
        while (done := run([LOADGEN, *line.split()], top)).returncode != 0:
            assert time.monotonic() < deadline, done.stderr
            time.sleep(1)
        yield proxies


def run(command: list[str], top: Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        command, cwd=top, capture_output=True, text=True, timeout=HANG_S, check=False
    )


def run_loadgen(case: Case, properties: str, topic: str, top: Path) -> None:
    (top / "driver.yaml").write_text(f"commonConfig: {json.dumps(properties)}\n")
    records = case.rate * (WARMUP_S + SECONDS)
    line = f"""--driver driver.yaml --topic {topic} --keep-topic --partitions {case.partitions}
        --replication-factor 1 --producers 1 --consumers 1 --rate {case.rate} {case.flags}
        --num-records {records} --transaction-duration-ms {case.transaction_ms} --output {topic}"""
    done = run([LOADGEN, *line.split()], top)
    assert (top / topic / "result.json").exists(), done.stderr
    result = json.loads((top / topic / "result.json").read_text())
    assert result["throughput"]["consumed_records"] == records, done.stdout


def run_java(case: Case, properties: str, topic: str, top: Path) -> None:
    numbers = [case.rate * (WARMUP_S + SECONDS), case.rate, case.transaction_ms]
    java = ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{os.environ['KAFKA_LIBS']}/*"]
    source = str(HERE / "ReplayingClients.java")
    done = run([*java, source, properties, topic, *map(str, numbers)], top)
    assert done.returncode == 0, done.stderr


def count(log: list[Frame], case: Case) -> Counter[str]:
    """Counts the traffic between the warm-up's last record and the last record of all."""
    counts: Counter[str] = Counter()
    produced = 0
    for frame in log:
        produced += sum(frame.batches)
        if not WARMUP_S < produced / case.rate < WARMUP_S + SECONDS:
            continue
        counts["bytes sent" if frame.is_request else "bytes received"] += frame.size
        if frame.is_request:
            counts["requests"] += 1
            counts["batches"] += len(frame.batches)
            counts[f"records to broker {frame.broker}"] += sum(frame.batches)
            if frame.api_key in APIS:
                counts[f"{APIS[frame.api_key]} requests"] += 1
    assert counts["Produce requests"] > 0 and counts["Fetch requests"] > 0, counts
    return counts


def compare(name: str, proxies: list[CountingProxy], log: list[Frame], top: Path) -> list[str]:
    """Prints the counts of a case, and returns those that differ."""
    case = CASES[name]
    for proxy, delay_ms in zip(proxies, case.delays_ms, strict=True):
        proxy.delay_ms = delay_ms
    properties = f"bootstrap.servers={proxies[0].address} {COMMON} {case.properties}"
    ours: Counter[str] = Counter()
    java: Counter[str] = Counter()
    for rounds in range(1, ROUNDS_MAX + 1):
        for client, counts in (run_loadgen, ours), (run_java, java):
            log.clear()
            client(case, "\n".join(properties.split()), f"{name}-{rounds}", top)
            counts.update(count(log, case))
        figures = sorted(ours | java)
        differing = [
            figure
            for figure in figures
            if abs(ours[figure] - java[figure]) > TOLERANCES.get(figure, TOLERANCE) * java[figure]
        ]
        if not differing:
            break
    print(f"    {f'{name} (rounds: {rounds})':32}{'loadgen':>12}{'Java':>12}")
    for figure in figures:
        print(f"      {figure:30}{ours[figure]:12}{java[figure]:12}", flush=True)
    return [f"{name}: {figure}" for figure in differing]


def main() -> None:
    log: list[Frame] = []
    differing = []
    with (
        tempfile.TemporaryDirectory(prefix="loadgen-traffic-") as top,
        cluster(Path(top), log) as proxies,
    ):
        for name in sys.argv[1:] or CASES:
            differing += compare(name, proxies, log, Path(top))
    if differing:
        sys.exit(f"loadgen differs from Java in {'; '.join(differing)}")


if __name__ == "__main__":
    main()
