"""Starts the image with Testcontainers for Python, and keeps it until standard input ends."""

import sys

from testcontainers.kafka import KafkaContainer

image, mode = sys.argv[1:]
container = KafkaContainer(image)
with container.with_kraft() if mode == "kraft" else container:
    print("ready", container.get_bootstrap_server(), flush=True)
    sys.stdin.read()
