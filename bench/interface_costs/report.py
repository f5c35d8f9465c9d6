"""Writes the costs as Markdown tables, one line at a time."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from interface_costs.table import FEATURES, Feature, Row

FEATURE_WIDTH = max(len(feature.name) for feature in FEATURES)
ROW_WIDTH = max(len(row.name) for feature in FEATURES for row in feature.rows)


@dataclass(frozen=True)
class Cost:
    """Of one message. The time of a client that is not Quorate's is left out."""

    client_us: float | None
    brokers_us: float
    messages_per_s: float

    @property
    def total_us(self) -> float:
        return (self.client_us or 0) + self.brokers_us


class Table:
    """Remembers the baselines, and begins a new table for rows that have other sizes."""

    def __init__(self) -> None:
        self._sizes: list[int] = []
        self._baselines: dict[str, Mapping[int, Cost | None]] = {}

    def add(self, feature: Feature, row: Row, costs: Mapping[int, Cost | None]) -> str:
        """Returns the lines to print. `costs` has each size, with None if its run has failed."""
        if row is feature.baseline:
            self._baselines[feature.name] = costs
        baselines = self._baselines.get(feature.name, {})

        sizes = list(costs)
        titles = [title for size in sizes for title in titles_of(size)]
        lines = []
        if sizes != self._sizes:
            lines = ["", *heading(titles)] if self._sizes else heading(titles)
            self._sizes = sizes

        cells = [cell for size in sizes for cell in cells_of(costs[size], baselines.get(size))]
        aligned = [cell.rjust(len(title)) for cell, title in zip(cells, titles, strict=True)]
        return "\n".join([*lines, line(feature.name, row.name, aligned)])


def titles_of(size: int) -> list[str]:
    return [f"{size:,} B: client + brokers, µs", "ratio", "messages/s"]


def cells_of(cost: Cost | None, baseline: Cost | None) -> list[str]:
    if cost is None:
        return ["failed", "", ""]

    client = "-" if cost.client_us is None else rounded(cost.client_us)
    ratio = f"{cost.total_us / baseline.total_us:.1f}" if baseline else ""
    return [f"{client} + {rounded(cost.brokers_us)}", ratio, f"{cost.messages_per_s:,.0f}"]


def rounded(microseconds: float) -> str:
    """Has at least two significant digits, from 0.1 on."""
    decimals = 0 if microseconds >= 20 else 1 if microseconds >= 2 else 2
    return f"{microseconds:,.{decimals}f}"


def heading(titles: Sequence[str]) -> list[str]:
    rules = [":".rjust(len(title), "-") for title in titles]
    return [line("feature", "interface", titles), line("-" * FEATURE_WIDTH, "-" * ROW_WIDTH, rules)]


def line(feature: str, row: str, cells: Sequence[str]) -> str:
    return f"| {' | '.join([feature.ljust(FEATURE_WIDTH), row.ljust(ROW_WIDTH), *cells])} |"
