"""A proxy in front of one broker, which delays responses and logs each request and response."""

import contextlib
import queue
import socket
import struct
import threading
import time
from collections.abc import Callable, Iterator
from typing import NamedTuple

PRODUCE = 0


class Frame(NamedTuple):
    """A request or response. Only a Produce request has `batches`, which are its record counts."""

    broker: int
    api_key: int
    is_request: bool
    size: int
    batches: list[int]


def frames(connection: socket.socket) -> Iterator[bytes]:
    with connection.makefile("rb") as stream:
        while len(prefix := stream.read(4)) == 4:
            yield prefix + stream.read(int.from_bytes(prefix, "big"))


def batches_in(request: bytes) -> Iterator[int]:
    """The record count of each batch of a flexible Produce request without tagged fields."""
    version, _, client_id_bytes = struct.unpack_from(">hih", request, 6)
    assert version >= 9, version
    at = 14 + client_id_bytes + 1

    def take(size: int) -> bytes:
        nonlocal at
        at += size
        return request[at - size : at]

    def length() -> int:
        value = shift = 0
        while (byte := take(1)[0]) & 0x80:
            value, shift = value | (byte & 0x7F) << shift, shift + 7
        return max((value | byte << shift) - 1, 0)

    take(length() + 6)  # The transactional ID, acks and the timeout.
    for _ in range(length()):
        take(16 if version >= 13 else length())  # The topic.
        for _ in range(length()):
            take(4)  # The partition.
            yield int.from_bytes(take(length() + 1)[57:61], "big")
        take(1)


def start(task: Callable[[], None]) -> None:
    """Runs a task in a thread until it ends or its connection is closed."""
    def run() -> None:
        with contextlib.suppress(OSError):
            task()

    threading.Thread(target=run, daemon=True).start()


class CountingProxy:
    """Listens on `address`, and appends the frames of the broker on `port` to `log`."""

    def __init__(self, broker: int, port: int, log: list[Frame]) -> None:
        self.broker, self.port, self.log, self.delay_ms = broker, port, log, 0
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"
        start(self.accept)

    def accept(self) -> None:
        while True:
            client = self.listener.accept()[0]
            try:
                self.forward(client, socket.create_connection(("127.0.0.1", self.port)))
            except OSError:
                client.close()

    def forward(self, client: socket.socket, server: socket.socket) -> None:
        api_keys: dict[bytes, int] = {}
        delayed: queue.SimpleQueue[tuple[float, bytes] | None] = queue.SimpleQueue()

        def requests() -> None:
            try:
                for frame in frames(client):
                    key = api_keys[frame[8:12]] = int.from_bytes(frame[4:6], "big")
                    server.sendall(frame)
                    batches = list(batches_in(frame)) if key == PRODUCE else []
                    self.log.append(Frame(self.broker, key, True, len(frame), batches))
            finally:
                server.shutdown(socket.SHUT_RDWR)

        def responses() -> None:
            try:
                for frame in frames(server):
                    key = api_keys.pop(frame[4:8])
                    self.log.append(Frame(self.broker, key, False, len(frame), []))
                    delayed.put((time.monotonic() + self.delay_ms / 1000, frame))
            finally:
                delayed.put(None)

        def deliver() -> None:
            with client, server:
                for due, frame in iter(delayed.get, None):
                    time.sleep(max(due - time.monotonic(), 0))
                    client.sendall(frame)
                client.shutdown(socket.SHUT_RDWR)

        for end in client, server:
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for task in requests, responses, deliver:
            start(task)
