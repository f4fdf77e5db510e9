"""Declares features and their suites, and gives a feature the means of its measurement."""

import itertools
import subprocess
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from typing import NamedTuple

from brokers import Brokers, children_cpu_s
from client import Client
from meter import Meter
from protocol import TIMEOUT_S, Connection, Message, Request, elements, require

KAFKA = "Kafka"
CPU = "s"


class Figure(NamedTuple):
    value: float
    unit: str = CPU
    # False if Kafka's cost was still falling at the end of its warm-up.
    is_warm: bool = True


class Trial(Client):
    """One feature at the size `n`, on one side: Weir, or its peer."""

    def __init__(
        self, brokers: Brokers, stack: ExitStack, n: int, is_peer: bool, warm_up_s: float
    ) -> None:
        super().__init__(brokers, stack)
        self.n, self.is_peer, self.variant = n, is_peer, ""
        self.home = brokers.paths.home
        self.weir, self.loadgen = (brokers.paths.programs / name for name in ("weir", "loadgen"))
        compiler = brokers.compiler_cpu_s if brokers.is_kafka else None
        self.meter = Meter(brokers.cpu_s, compiler, warm_up_s)

    def time_request(
        self,
        request: Request,
        path: str,
        count: int | None = None,
        is_right: Callable[[Message], object] = lambda _: True,
        connections: Sequence[Connection] = (),
    ) -> None:
        """Measures a request whose response has `n` or `count` right elements at `path`."""
        in_turn = itertools.cycle(connections or self.connections)
        expected, checked = self.n if count is None else count, None

        def send() -> None:
            nonlocal checked
            if (response := next(in_turn).send(request)) is not checked:
                right = sum(bool(is_right(element)) for element in elements(response, path))
                require(right == expected, f"{request.api} has {right} of {expected} {path} right")
                checked = response

        self.meter.repeat(send)

    def time_command(self, *command: object, is_right: Callable[[bytes], object] = bool) -> None:
        """Measures the CPU time of a program itself. An untimed run checks its output."""
        require(is_right(execute(*command)), f"the output of {command[0]} is incomplete")
        self.meter = Meter(children_cpu_s)
        self.meter.repeat(lambda: execute(*command, stdout=subprocess.DEVNULL))


def execute(*command: object, stdout: int = subprocess.PIPE) -> bytes:
    words = [str(word) for word in command]
    done = subprocess.run(
        words, stdout=stdout, stderr=subprocess.PIPE, timeout=TIMEOUT_S, check=False
    )
    output = (done.stderr.strip() or done.stdout or b"")[-300:].decode(errors="replace")
    require(done.returncode == 0, f"{' '.join(words[:3])} exited with {done.returncode}: {output}")
    return done.stdout


# A function that returns no figure has used the trial's meter.
type Measure = Callable[[Trial], Figure | None]


class Feature(NamedTuple):
    name: str
    measure: Measure
    # The larger size, and its description with `{}` for the number.
    size: int
    input: str
    # KAFKA runs `measure` on Apache Kafka. Another peer is a program that `measure` runs on Weir.
    peer: str | None
    variant: str


@dataclass
class Suite:
    """Features that share brokers and their data. They run in the order of their declarations."""

    name: str
    # The default peer of the features.
    peer: str | None = KAFKA
    # `{home}` in a value stands for a directory that is deleted with the brokers.
    settings: Mapping[str, str] = field(default_factory=dict)
    nodes: int = 1
    # If set, the object store is a fake S3 server that delays each response by this time.
    store_latency_ms: int | None = None
    features: list[Feature] = field(default_factory=list)

    def feature(
        self, size: int, described: str, variants: Iterable[str] = ("",), peer: str | None = None
    ) -> Callable[[Measure], Measure]:
        """Declares a feature that is named after the function, or one for each variant."""

        def declare(measure: Measure) -> Measure:
            for variant in variants:
                name = f"{measure.__name__} {variant}".strip().replace(" ", "-").replace("_", "-")
                self.features.append(
                    Feature(name, measure, size, described, peer or self.peer, variant)
                )
            return measure

        return declare
