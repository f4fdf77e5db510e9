"""Measures the selected features at two sizes, and prints their table. xtask passes the flags."""

import argparse
import shutil
import subprocess
import sys
import time
import traceback
from contextlib import ExitStack, closing
from fnmatch import fnmatchcase
from pathlib import Path

import suite_cluster
import suite_compaction
import suite_groups
import suite_lists
import suite_records
import suite_security
import suite_storage
import suite_tools
import suite_topics
from brokers import Brokers, Paths
from catalog import KAFKA, Feature, Figure, Suite, Trial
from client import Client
from protocol import load_definitions, require
from report import LARGE, SMALL, Row, tables

# Consecutive suites with equal settings share one Kafka process. Topics are the last of them,
# because Kafka is slow to delete 10,000 partitions.
SUITES = [
    suite_records.RECORDS,
    suite_security.SECURITY,
    suite_lists.LISTS,
    suite_groups.GROUPS,
    suite_topics.TOPICS,
    suite_compaction.COMPACTION,
    suite_security.ACLS,
    suite_tools.TOOLS,
    suite_tools.CLIENTS,
    *suite_storage.SUITES,
    *suite_cluster.SUITES,
]


class Host:
    """Provides the brokers of one software, without topics and groups of earlier suites."""

    def __init__(self, paths: Paths, is_kafka: bool) -> None:
        self.paths, self.is_kafka = paths, is_kafka
        self.running: tuple[Brokers, Suite, int] | None = None

    def close(self) -> None:
        if self.running:
            self.running[0].stack.close()
        self.running = None

    def brokers_for(self, suite: Suite, size: int) -> Brokers:
        if self.running and self.running[0].are_intact():
            brokers, last, last_size = self.running
            self.running = (brokers, suite, size)
            if last is suite and last_size == size:
                return brokers
            # Kafka stays warm, and Weir gets the same history.
            if last.peer == suite.peer == KAFKA and last.settings == suite.settings:
                try:
                    with ExitStack() as stack:
                        Client(brokers, stack).delete_everything()
                except OSError as error:
                    print(f"The broker is replaced, because its data cannot be deleted: {error}")
                else:
                    return brokers
        self.close()
        return self.start(suite, size)

    def start(self, suite: Suite, size: int) -> Brokers:
        name = f"{'kafka' if self.is_kafka else 'weir'}-{suite.name}"
        brokers, home = Brokers(self.paths, name, self.is_kafka, suite.nodes), self.paths.home
        with ExitStack() as on_failure:
            on_failure.enter_context(brokers.stack)
            brokers.stack.callback(shutil.rmtree, home / "scratch", ignore_errors=True)
            settings = {k: v.format(home=home / "scratch") for k, v in suite.settings.items()}
            if suite.store_latency_ms is not None:
                settings |= self.start_store(brokers.stack, suite.store_latency_ms)
            brokers.start(settings)
            on_failure.pop_all()
        self.running = (brokers, suite, size)
        return brokers

    def start_store(self, stack: ExitStack, latency_ms: int) -> dict[str, str]:
        """Starts the fake S3 server, which exits with its input, and returns its settings."""
        command = [str(self.paths.fake_store), "fake-store", f"--latency-ms={latency_ms}"]
        pipe = subprocess.PIPE
        store = stack.enter_context(subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True))
        assert store.stdin and store.stdout
        print("flags", file=store.stdin, flush=True)
        flags = store.stdout.readline().split()
        require(flags, "the fake store did not start")
        return dict(flag.removeprefix("--").split("=", 1) for flag in flags)


def measure(brokers: Brokers, feature: Feature, n: int, is_peer: bool, warm_up_s: float) -> Figure:
    with ExitStack() as stack:
        trial = Trial(brokers, stack, n, is_peer, warm_up_s)
        trial.variant = feature.variant
        return feature.measure(trial) or Figure(trial.meter.cost_s(), is_warm=trial.meter.is_warm)


def run_suite(
    suite: Suite, rows: list[Row], weir: Host, kafka: Host, options: argparse.Namespace
) -> None:
    if suite.peer != KAFKA:
        kafka.close()
    for size, row in ((size, row) for size in (SMALL, LARGE) for row in rows if not row.failure):
        began, peer = time.monotonic(), row.feature.peer
        # The time at the smaller size also warms Kafka up for the larger one.
        warm_up_s = options.warm_up if size == LARGE else options.warm_up / 2
        sides = [("Weir", weir, row.weir)]
        if peer and not (options.no_kafka and peer.startswith(KAFKA)):
            sides.append((peer, kafka if peer == KAFKA else weir, row.peer))
        for side, host, figures in sides:
            try:
                brokers, n = host.brokers_for(suite, size), row.sizes[size]
                figures[size] = measure(brokers, row.feature, n, side != "Weir", warm_up_s)
            except Exception as error:  # noqa: BLE001 - The table shows it, and the rest continue.
                cause = " ".join(str(error).split()) or type(error).__name__
                row.failure = f"{side}, {row.input(size)}: {cause}"
                with (options.home / "failures.log").open("a") as log:
                    print(row.feature.name, row.failure, traceback.format_exc(), file=log)
                break
        print(f"{row.progress(size)} [{time.monotonic() - began:.0f} s]")


def select(patterns: list[str], scale: float) -> list[tuple[Suite, list[Row]]]:
    def matches(pattern: str, suite: Suite, feature: Feature) -> bool:
        return pattern == suite.name or fnmatchcase(feature.name, pattern)

    for pattern in patterns:
        if not any(matches(pattern, s, feature) for s in SUITES for feature in s.features):
            known = (f"  {s.name}: {' '.join(f.name for f in s.features)}" for s in SUITES)
            sys.exit("\n".join([f"No suite or feature matches {pattern!r}. There are:", *known]))

    def row_of(feature: Feature) -> Row:
        small = max(1, round(feature.size * scale / 10))
        return Row(feature, (small, 10 * small))

    def rows_of(suite: Suite) -> list[Row]:
        return [row_of(f) for f in suite.features if any(matches(p, suite, f) for p in patterns)]

    return [(suite, rows) for suite in SUITES if (rows := rows_of(suite))]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("--home", "--programs", "--fake-store", "--kafka-jars"):
        parser.add_argument(name, type=Path, required=True)
    for name in ("--scale", "--warm-up"):
        parser.add_argument(name, type=float, required=True)
    parser.add_argument("--jvm-flags", required=True)
    parser.add_argument("--only", action="append")
    parser.add_argument("--no-kafka", action="store_true")
    options = parser.parse_args()
    selected = select(options.only or ["*"], options.scale)
    paths = Paths(*(getattr(options, name) for name in Paths._fields))
    load_definitions(paths.kafka_jars)
    with closing(Host(paths, False)) as weir, closing(Host(paths, True)) as kafka:
        for suite, rows in selected:
            run_suite(suite, rows, weir, kafka, options)
    rows = [row for _, of_suite in selected for row in of_suite]
    print(f"\n{tables(rows)}")
    if failed := sum(bool(row.failure) for row in rows):
        print(f"\n{failed} of {len(rows)} features failed. The logs are in {paths.home}.")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
