"""Measures the CPU time of one operation, without idle CPU time and after a warm-up."""

import itertools
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from statistics import median

from processes import HANG_TIMEOUT_S
from protocol import require

# A sample covers the operations of at least this time, and the result is the median of the last
# SAMPLES of them.
SAMPLE_S, SAMPLES = 0.15, 3
# Without a JIT compiler, slow operations are repeated only for this time.
REPEAT_S = 1.5
# A process is quiet below this share of a core. An idle Kafka broker can take a tenth.
QUIET_SHARE, QUIET_S = 0.25, 0.1
# The JIT compiler rests below this share of a core.
RESTING_SHARE = 0.1
# A cost is level if it has fallen by less than this share.
LEVEL_SHARE = 0.03
# The kernel adds a running thread's time to its clock only at the next tick or sleep.
CLOCK_DELAY_S = 0.002
# Background work may take this time.
WORK_TIMEOUT_S = 5 * HANG_TIMEOUT_S

type Clock = Callable[[], float]


def cpu_share(clock: Clock, seconds: float) -> float:
    began, before = time.monotonic(), clock()
    time.sleep(seconds)
    return (clock() - before) / (time.monotonic() - began)


def wait_until_quiet(clock: Clock) -> float:
    """Waits until the background work has ended, and returns the share of a core that remains."""
    deadline, last = time.monotonic() + WORK_TIMEOUT_S, cpu_share(clock, QUIET_S)
    while max(last, share := cpu_share(clock, QUIET_S)) > QUIET_SHARE:
        require(time.monotonic() < deadline, "the broker does not become idle")
        last = share
    return (last + share) / 2


@dataclass
class Sample:
    cpu_s: float = 0
    elapsed_s: float = 0
    operations: int = 0

    def cost_s(self, idle_share: float) -> float:
        return (self.cpu_s - idle_share * self.elapsed_s) / self.operations


class Meter:
    """Counts the CPU time within `timed` blocks, and decides how often an operation runs."""

    def __init__(self, clock: Clock, compiler: Clock | None = None, warm_up_s: float = 0) -> None:
        self.clock, self.compiler, self.warm_up_s = clock, compiler, warm_up_s
        self.idle_share, self.is_warm = 0.0, compiler is None
        self.sample, self.samples = Sample(), list[Sample]()

    def median_s(self, samples: list[Sample]) -> float:
        return median(sample.cost_s(self.idle_share) for sample in samples)

    def cost_s(self) -> float:
        cost = self.median_s((self.samples[1:] or self.samples)[-SAMPLES:])
        require(cost > 0, "the CPU time does not exceed that of the idle broker")
        return cost

    @contextmanager
    def timed(self, weight: int = 1) -> Iterator[None]:
        time.sleep(CLOCK_DELAY_S)
        began, before = time.monotonic(), self.clock()
        yield
        time.sleep(CLOCK_DELAY_S)
        self.sample.cpu_s += weight * (self.clock() - before)
        self.sample.elapsed_s += weight * (time.monotonic() - began)

    def rounds(self, operations: int = 1, limit: int | None = None) -> Iterator[int]:
        """Yields until the cost is known. Each round times this number of operations."""
        self.idle_share = wait_until_quiet(self.clock)
        compiler = self.compiler or float
        began, compiled = time.monotonic(), compiler()
        deadline = began + (self.warm_up_s if self.compiler else REPEAT_S)
        for number in itertools.count():
            yield number
            self.sample.operations += operations
            now, is_last = time.monotonic(), number + 1 == limit
            if now - began < SAMPLE_S and not is_last:
                continue
            self.samples.append(self.sample)
            is_level = self.is_level((compiler() - compiled) / (now - began))
            self.is_warm |= is_level
            if is_level or is_last or now > deadline:
                break
            self.sample, began, compiled = Sample(), now, compiler()
        # The first reading may include the end of the preparation, so it is checked if it matters.
        if self.idle_share * self.sample.elapsed_s > LEVEL_SHARE * self.sample.cpu_s:
            self.idle_share = min(self.idle_share, wait_until_quiet(self.clock))

    def is_level(self, compiler_share: float) -> bool:
        if not self.compiler:
            return len(self.samples) > SAMPLES
        # The cost also pauses while the compiler works on its next improvement.
        if len(self.samples) < 2 * SAMPLES or compiler_share > RESTING_SHARE:
            return False
        earlier, last = self.samples[-2 * SAMPLES : -SAMPLES], self.samples[-SAMPLES:]
        return self.median_s(last) > (1 - LEVEL_SHARE) * self.median_s(earlier)

    def repeat(self, operation: Callable[[], object], operations: int = 1) -> None:
        """Measures a function that needs no preparation between its calls."""
        for _ in self.rounds(0):
            with self.timed():
                end = time.monotonic() + SAMPLE_S
                while time.monotonic() < end or not self.sample.operations:
                    operation()
                    self.sample.operations += operations

    def background(self, start: Callable[[], object], is_done: Callable[[], object]) -> None:
        """Times the work that `start` causes, without the cost of the calls of `is_done`."""
        deadline, probes = time.monotonic() + WORK_TIMEOUT_S, 1
        with self.timed():
            start()
            wait_until_quiet(self.clock)
            while not is_done():
                require(time.monotonic() < deadline, "the broker did not finish the work")
                wait_until_quiet(self.clock)
                probes += 1
            wait_until_quiet(self.clock)
        # The work may go on during a probe, so the probes are subtracted instead of left untimed.
        with self.timed(-probes):
            is_done()

    def once(self, start: Callable[[], object], is_done: Callable[[], object]) -> None:
        """Measures background work that cannot be repeated."""
        for _ in self.rounds(limit=1):
            self.background(start, is_done)
