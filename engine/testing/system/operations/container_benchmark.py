"""Reports how soon the image that WEIR_IMAGE names is ready, and its resident memory when idle.

The argument is the number of rounds. The time runs from `docker start` on a new volume to the
ready line.
"""

import os
import statistics
import sys
import tempfile
import time
from pathlib import Path

from container import Image, Network
from container_engine import Engine, enter_namespaces
from image_basics import KRAFT, READY, status

IDLE_SECONDS = 3
CASES = {
    "defaults": {},
    "defaults on 4 or more CPUs": {"KAFKA_WEIR_SHARDS": "4"},
    "one KRaft node": KRAFT,
}


def measure(image, variables):
    with Network(image) as network:
        node = image.run(network, "kafka", variables, memory=None)
        node.wait_for_log(READY)
        seconds = time.monotonic() - node.started
        time.sleep(IDLE_SECONDS)
        assert node.is_healthy()
        return seconds, int(status(node.pid)["VmRSS"][0]) * 1024 / 1e6


def main(rounds):
    with (
        tempfile.TemporaryDirectory(prefix="weir-benchmark-") as scratch,
        Engine("docker", Path(scratch)) as engine,
    ):
        image = Image(engine, os.environ["WEIR_IMAGE"], scratch)
        results = [[measure(image, case) for case in CASES.values()] for _ in range(rounds)]
    print(f"Median and maximum of {rounds} rounds on {os.cpu_count()} CPUs, with no memory limit.")
    for name, runs in zip(CASES, zip(*results, strict=True), strict=True):
        seconds, megabytes = zip(*runs, strict=True)
        print(
            f"{name:28} ready in {statistics.median(seconds):.3f} s ({max(seconds):.3f}),"
            f" {statistics.median(megabytes):.1f} MB resident ({max(megabytes):.1f})"
        )


if __name__ == "__main__":
    enter_namespaces()
    main(int(sys.argv[1]))
