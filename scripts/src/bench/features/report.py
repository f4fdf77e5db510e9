"""Formats the figures of features as Markdown tables, with the worst ratio first."""

from collections.abc import Iterable
from dataclasses import dataclass, field

from catalog import CPU, KAFKA, Feature, Figure

SMALL, LARGE = 0, 1
GOAL = 0.5
PREFIXES: dict[str, list[tuple[float, str]]] = {
    CPU: [(1, "s"), (1e-3, "ms"), (1e-6, "µs")],
    "B": [(2**30, "GiB"), (2**20, "MiB"), (2**10, "KiB"), (1, "B")],
}
LEGEND = """\
Times are CPU time, unless a row says otherwise. Ratio is Weir over its peer. Growth is Weir's figure at 10 N over that at N:
10 is linear, and 1 is ideal for an operation "beside" stored state. A * marks a cost of Kafka's that was not yet level."""


def number(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def shown(figure: Figure | None) -> str:
    if figure is None:
        return ""
    prefixes = PREFIXES.get(figure.unit, [(1, figure.unit)])
    factor, unit = next((p for p in prefixes if figure.value >= p[0]), prefixes[-1])
    return f"{number(figure.value / factor)} {unit}{'' if figure.is_warm else ' *'}"


def quotient(dividend: Figure | None, divisor: Figure | None) -> float | None:
    return dividend.value / divisor.value if dividend and divisor and divisor.value else None


def optional(value: float | None) -> str:
    return "" if value is None else number(value)


@dataclass
class Row:
    """The figures of one feature by size, which is SMALL or LARGE."""

    feature: Feature
    sizes: tuple[int, int]
    weir: dict[int, Figure] = field(default_factory=dict)
    peer: dict[int, Figure] = field(default_factory=dict)
    failure: str = ""

    def input(self, size: int) -> str:
        return self.feature.input.format(f"{self.sizes[size]:,}")

    def ratio(self, size: int) -> float | None:
        return quotient(self.weir.get(size), self.peer.get(size))

    def growth(self) -> float | None:
        return quotient(self.weir.get(LARGE), self.weir.get(SMALL))

    def progress(self, size: int) -> str:
        parts = {"Weir": shown(self.weir.get(size)), self.feature.peer: shown(self.peer.get(size))}
        parts |= {"ratio": optional(self.ratio(size)), "growth": optional(self.growth())}
        figures = ", ".join(f"{name} {text}" for name, text in parts.items() if text)
        outcome = f"FAILED: {self.failure}" if self.failure else figures
        return f"{self.feature.name} ({self.input(size)}): {outcome}"


def table(header: str, rows: Iterable[list[str]]) -> list[str]:
    cells = [header.split("|"), *rows]
    widths = [max(map(len, column)) for column in zip(*cells, strict=True)]
    cells.insert(1, ["-" * width for width in widths])
    lines = [f"| {' | '.join(map(str.ljust, row, widths))} |" for row in cells]
    return ["\n".join(lines)] if len(lines) > 2 else []


def conclusion(rows: list[Row]) -> list[str]:
    """Counts the features that meet the goal at the larger size, and those that are worse."""
    ratios = [r for row in rows if row.feature.peer == KAFKA and (r := row.ratio(LARGE)) is not None]
    met, worse = sum(ratio <= GOAL for ratio in ratios), sum(ratio > 1 for ratio in ratios)
    sentence = (
        f"Of {len(ratios)} features that ran on both brokers, Weir needed at most half of Kafka's"
        f" cost for {met}, and more than Kafka for {worse}, at the larger size."
    )
    return [sentence] if ratios else []


def tables(rows: list[Row]) -> str:
    def own(row: Row) -> list[str]:
        figures = [shown(row.weir[SMALL]), shown(row.weir[LARGE]), optional(row.growth())]
        return [row.feature.name, row.input(LARGE), *figures]

    def compared(row: Row) -> list[str]:
        peer = [row.feature.peer or "", shown(row.peer[SMALL]), shown(row.peer[LARGE])]
        return [*own(row), *peer, optional(row.ratio(SMALL)), optional(row.ratio(LARGE))]

    measured = [row for row in rows if not row.failure]
    with_peer = sorted((row for row in measured if row.peer), key=lambda r: -(r.ratio(LARGE) or 0))
    alone = sorted((row for row in measured if not row.peer), key=lambda r: -(r.growth() or 0))
    header = "Feature|Input of 10 N|Weir, N|Weir, 10 N|Growth"
    parts = table(
        f"{header}|Peer|Peer, N|Peer, 10 N|Ratio, N|Ratio, 10 N", map(compared, with_peer)
    )
    parts += table(header, map(own, alone))
    parts += table("Failed feature|Cause", ([r.feature.name, r.failure] for r in rows if r.failure))
    return "\n\n".join([*conclusion(measured), *parts, LEGEND])
