"""Ports for programs that are started later, or again."""

import random
import socket

# Below those that the kernel gives to connections, one of which could take a port before its program does.
UNUSED = random.SystemRandom().sample(range(10_000, 15_000), 5_000)


def free_port():
    """Another one each time."""
    while True:
        port = UNUSED.pop()
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", port))
                return port
            except OSError:
                continue
