"""Members of a consumer, a share and a streams group that only send heartbeats, and never join again by themselves.

A real client joins again where its coordinator has forgotten it, and nobody notices.
"""

import socket
import struct

ABSENT, NO_TAGS, NO_STRUCT = b"\x00", b"\x00", b"\xff"
# Key and version of the heartbeat of each. "pattern" is a consumer that subscribes by one.
KINDS = {"consumer": (68, 1), "pattern": (68, 1), "share": (76, 1), "streams": (88, 0)}


def text(value):
    return bytes([len(value) + 1]) + value.encode()


def array(*items):
    return bytes([len(items) + 1]) + b"".join(items)


def exchange(port, request):
    """The answer to a request, both without their lengths."""
    with socket.create_connection(("127.0.0.1", port), 10) as peer:
        peer.sendall(struct.pack(">i", len(request)) + request)
        with peer.makefile("rb") as answers:
            return answers.read(struct.unpack(">i", answers.read(4))[0])


class Member:
    """The only one of its group."""

    def __init__(self, kind, group, topic):
        self.kind, self.group, self.topic, self.epoch = kind, group, topic, 0

    def fields(self):
        """What follows its epoch. All is said when it joins, and nothing afterwards."""
        said = lambda value, otherwise=ABSENT: otherwise if self.epoch else value
        topics, timeout = array(text(self.topic)), said(struct.pack(">i", 60000), struct.pack(">i", -1))
        if self.kind == "share":
            return ABSENT + said(topics)
        if self.kind == "consumer":
            return ABSENT * 2 + timeout + said(topics) + ABSENT * 2 + said(array())
        if self.kind == "pattern":
            return ABSENT * 2 + timeout + ABSENT + said(text(f"{self.topic[:-1]}.")) + ABSENT + said(array())
        topology = b"\x01" + struct.pack(">i", 0) + array(text("0") + topics + array() * 5 + NO_TAGS) + NO_TAGS
        first = struct.pack(">i", 0) + ABSENT * 2 + timeout + said(topology, NO_STRUCT) + said(array()) * 3
        return first + said(text("process")) + NO_STRUCT + said(array()) + ABSENT * 2 + b"\x00"

    def beat(self, port):
        """Returns the error code."""
        head = struct.pack(">hhih", *KINDS[self.kind], 1, 6) + b"member" + NO_TAGS
        body = text(self.group) + text("the-member") + struct.pack(">i", self.epoch) + self.fields() + NO_TAGS
        answer = exchange(port, head + body)
        (error,) = struct.unpack(">h", answer[9:11])
        if not error:
            # Behind a message and the member's id, which are short or absent.
            at = 11 + max(answer[11], 1)
            at += max(answer[at], 1)
            (self.epoch,) = struct.unpack(">i", answer[at : at + 4])
        return error
