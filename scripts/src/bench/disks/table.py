"""The loads of `cargo xtask bench disks`, and the table of their results."""

import argparse
import signal
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from disk import CONSUMER_SSD, GP3, Limits
from measurement import KEYS, Broker, Figures, Load, Measurement

PLAN = (
    "--target-rate 12MB --software weir --partitions 4000 --target-brokers 3 --retention 1d"
    f" --linger-ms 5 --producers 2 {KEYS}"
)
HEADER = (
    "| Disk and load | Broker | Schedule met | p50, ms | p99, ms | IOPS | Disk MB/s"
    " | Model's lag, ms |\n|---|---|---|---|---|---|---|---|"
)


class Row(NamedTuple):
    """Kafka runs after `brokers`. The ratio divides the first run's IOPS by the second's."""

    title: str
    load: Load
    brokers: tuple[Broker, ...] = (Broker("Weir"),)
    has_ratio: bool = False


# The broker's timers cannot be slowed, and they decide the IOPS of this load without fsync.
KEYED = Load(GP3, 50, 1000, time_scale=1)
ROWS = {
    "gp3": Row("gp3, 102 MB/s, 12 partitions", Load(GP3, 102.4, 12, is_keyed=False)),
    "ssd": Row(
        "Consumer SSD, 102 MB/s, 12 partitions", Load(CONSUMER_SSD, 102.4, 12, is_keyed=False)
    ),
    "keyed": Row("gp3, 50 MB/s, 1,000 keyed partitions", KEYED),
    "no-fsync": Row(
        "gp3, 50 MB/s, 1,000 keyed partitions, no fsync",
        KEYED,
        (Broker("Weir without fsync", ("weir.durability=os",), fsyncs=False),),
        has_ratio=True,
    ),
    "partitions": Row(
        "gp3's latency, 24 MB/s, 4,000 keyed partitions",
        Load(Limits(GP3.latency_s), 24, 4000, time_scale=2, plan=PLAN),
    ),
    "shards": Row(
        "gp3, 20 MB/s, 64 keyed partitions",
        Load(GP3, 20, 64),
        (
            Broker("Weir on 16 shards", ("weir.shards=16", "weir.shards.active.min=16")),
            Broker("Weir on one shard", ("weir.shards=1",)),
        ),
        has_ratio=True,
    ),
}


def measure_and_print(programs: Path, row: Row, broker: Broker) -> Figures | None:
    """Returns None after a failure, so that the other runs still take place."""
    try:
        with ExitStack() as stack:
            found = Measurement(stack, programs, row.load, broker).figures()
    except (OSError, RuntimeError) as error:
        print(f"{row.title}: the run of {broker.name} failed: {error}", file=sys.stderr)
        return None
    print(
        f"| {row.title} | {broker.name} | {found.schedule_met:.0%} | {found.p50_ms:,.1f}"
        f" | {found.p99_ms:,.1f} | {found.iops:,.0f} | {found.disk_mb_per_s:.0f}"
        f" | {found.model_lag_ms:.2f} |"
    )
    return found


def iops_ratio(first: Figures, second: Figures) -> float:
    """Compares the operations per record, so that a missed schedule is no advantage."""
    return (first.iops / first.schedule_met) / (second.iops / second.schedule_met)


def main() -> int:
    parser = argparse.ArgumentParser(prog="cargo xtask bench disks", usage=argparse.SUPPRESS)
    parser.add_argument("--programs", type=Path, required=True)
    parser.add_argument("--kafka-jars", type=Path)
    parser.add_argument("--only", action="append", choices=ROWS)
    parser.add_argument("--time-scale", type=int)
    args = parser.parse_args()
    kafka = Broker("Apache Kafka without fsync", fsyncs=False, kafka_jars=args.kafka_jars)
    ratios, has_failed = [], False
    print(HEADER)
    for name in args.only or ROWS:
        row = ROWS[name]
        if args.time_scale:
            row = row._replace(load=row.load._replace(time_scale=args.time_scale))
        brokers = (*row.brokers, kafka) if args.kafka_jars else row.brokers
        results = [measure_and_print(args.programs, row, broker) for broker in brokers]
        has_failed |= None in results
        if row.has_ratio and len(results) > 1 and results[0] and results[1]:
            ratio = iops_ratio(results[0], results[1])
            ratios.append(f"IOPS of {brokers[0].name} over those of {brokers[1].name}: {ratio:.2f}")
    print("", *ratios, sep="\n")
    return int(has_failed)


if __name__ == "__main__":
    # An exit unwinds the stack, which removes the loop device.
    for ending in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
        signal.signal(ending, lambda number, _: sys.exit(128 + number))
    sys.exit(main())
