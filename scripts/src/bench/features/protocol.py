"""Kafka requests and responses as dictionaries, and connections that accept no error code.

The message definitions come from Kafka's own jar, because kafka-python lacks the newer APIs.
"""

import io
import json
import re
import socket
import ssl
import struct
import zipfile
from collections.abc import Collection, Iterator, Sequence
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

from kafka.errors import for_code
from kafka.protocol.schemas import StructField

type Message = dict[str, Any]

TIMEOUT_S = 300
CLIENT_ID = b"bench"
# The newest versions that name topics. Every other API uses the newest version in the jar.
VERSIONS = {"Produce": 12, "Fetch": 12, "OffsetCommit": 9, "OffsetFetch": 9, "DeleteTopics": 5}
# Version 6 is not stable yet.
VERSIONS["InitProducerId"] = 5
DEFINITIONS: dict[str, str] = {}


class BenchError(OSError):
    """A response or a program's output is not what the feature needs."""


def require(is_true: object, problem: str) -> None:
    if not is_true:
        raise BenchError(problem)


def load_definitions(jars: Path) -> None:
    with zipfile.ZipFile(next(jars.glob("kafka-clients-*.jar"))) as jar:
        for name in jar.namelist():
            if name.startswith("common/message/") and name.endswith(".json"):
                DEFINITIONS[Path(name).stem] = jar.read(name).decode()


class Codec(NamedTuple):
    key: int
    version: int
    is_flexible: bool
    fields: Any


@cache
def codec(api: str, direction: str) -> Codec:
    definition = json.loads(re.sub(r"(?m)^\s*//.*$", "", DEFINITIONS[api + direction]))
    common = {entry["name"]: entry["fields"] for entry in definition.get("commonStructs", [])}

    def resolve(fields: list[Message]) -> None:
        for field in fields:
            if shared := common.get(field["type"].removeprefix("[]")):
                field["fields"] = shared
            resolve(field.get("fields", []))

    resolve(definition["fields"])
    fields = StructField(definition)
    version = VERSIONS.get(api, fields.max_version)
    flexible_from = definition["flexibleVersions"].removesuffix("+")
    is_flexible = flexible_from != "none" and version >= int(flexible_from)
    return Codec(definition["apiKey"], version, is_flexible, fields)


def with_defaults(parent: Any, version: int, given: Message) -> Message:
    complete = {}
    for field in parent.untagged_fields(version):
        value = given.get(field.name, field.default)
        if value and field.is_struct_array():
            value = [with_defaults(field, version, element) for element in value]
        complete[field.name] = value
    require(given.keys() <= complete.keys(), f"{parent.name} lacks one of {list(given)}")
    return complete


def error_codes(message: Message) -> Iterator[int]:
    for name, value in message.items():
        if type(value) is list and value and type(value[0]) is dict:
            for element in value:
                yield from error_codes(element)
        elif value and name.endswith("error_code"):
            yield value


def elements(message: Message, path: str) -> list[Any]:
    """The elements of the nested lists that `path` names, such as `topics.partitions`."""
    found: list[Any] = [message]
    for name in path.split("."):
        found = [element for parent in found for element in parent[name] or []]
    return found


class Request:
    """An encoded request, which may be sent many times. Omitted fields have their defaults."""

    def __init__(self, api: str, accepted_errors: Collection[int] = (), /, **body: Any) -> None:
        self.api, self.accepted_errors = api, accepted_errors
        key, version, is_flexible, fields = codec(api, "Request")
        header = struct.pack(">hhih", key, version, 0, len(CLIENT_ID)) + CLIENT_ID
        frame = header + bytes(is_flexible)
        body = with_defaults(fields, version, body)
        frame += fields.encode(body, version=version, compact=is_flexible, tagged=is_flexible)
        self.frame = struct.pack(">i", len(frame)) + frame
        self.last: tuple[bytes, Message] = (b"", {})

    def response(self, frame: bytes) -> Message:
        """Decodes and checks a response, unless it equals the previous one."""
        if frame != self.last[0]:
            _, version, is_flexible, fields = codec(self.api, "Response")
            body = io.BytesIO(frame[4 + is_flexible :])
            message = fields.decode(body, version=version, compact=is_flexible, tagged=is_flexible)
            for code in error_codes(message):
                if code not in self.accepted_errors:
                    raise BenchError(f"{self.api} returned error {code}, {for_code(code).__name__}")
            self.last = (frame, message)
        return self.last[1]


class Connection:
    def __init__(self, port: int, tls: ssl.SSLContext | None = None) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), TIMEOUT_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname="localhost")
        self.reader = self.socket.makefile("rb")

    def close(self) -> None:
        self.reader.close()
        self.socket.close()

    def read(self, size: int) -> bytes:
        data = self.reader.read(size)
        require(len(data) == size, "the broker closed the connection")
        return data

    def send(self, request: Request) -> Message:
        return exchange([self], [request])[0]

    def call(self, api: str, **body: Any) -> Message:
        return self.send(Request(api, **body))


def exchange(connections: Sequence[Connection], requests: Sequence[Request]) -> list[Message]:
    """Sends the requests with one in flight on each connection, and returns their responses."""
    responses: list[Message] = []
    for first in range(0, len(requests), len(connections)):
        wave = list(zip(connections, requests[first : first + len(connections)], strict=False))
        for connection, request in wave:
            connection.socket.sendall(request.frame)
        # An error must leave no response unread, because the caller may retry.
        frames = [connection.read(int.from_bytes(connection.read(4))) for connection, _ in wave]
        responses += [sent.response(frame) for (_, sent), frame in zip(wave, frames, strict=True)]
    return responses
