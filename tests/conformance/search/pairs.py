"""Counts the pairs of values that have occurred, and chooses seeds that have the others."""

from collections.abc import Iterable, Iterator
from itertools import combinations

from search.dimensions import VALUES, dimension_of, why_impossible
from search.program import Program

Pair = tuple[str, str]


def pairs_of(values: Iterable[str]) -> set[Pair]:
    return set(combinations(sorted(values), 2))


class Pairs:
    def __init__(self) -> None:
        pairs = [
            (first, second)
            for first, second in sorted(pairs_of(VALUES))
            if dimension_of(first) is None or dimension_of(first) != dimension_of(second)
        ]
        self._impossible = {pair: why for pair in pairs if (why := why_impossible(*pair))}
        self.missing = set(pairs) - self._impossible.keys()
        self._possible = len(self.missing)

    def count(self, occurred: set[str]) -> None:
        self.missing -= pairs_of(occurred)

    def choose(self, *pools: list[Program]) -> list[Program]:
        """Removes programs from the pools in turn, until these plan each missing pair."""
        missing = set(self.missing)
        gains = [[pairs_of(each.planned_values()) & missing for each in pool] for pool in pools]
        chosen: list[Program] = []
        while any(any(of_pool) for of_pool in gains):
            for pool, of_pool in zip(pools, gains, strict=True):
                best = max(range(len(pool)), key=lambda at: len(of_pool[at]))
                if not of_pool[best]:
                    continue
                chosen.append(pool.pop(best))
                covered = of_pool.pop(best)
                for gain in (gain for each in gains for gain in each):
                    gain -= covered
        return chosen

    def report(self) -> Iterator[str]:
        by_reason: dict[str, list[str]] = {}
        for pair, reason in self._impossible.items():
            by_reason.setdefault(reason, []).append("+".join(pair))
        for reason, pairs in by_reason.items():
            yield f"cannot occur: {' '.join(pairs)}\n    {reason}"

        if self.missing:
            yield f"did not occur: {' '.join(map('+'.join, sorted(self.missing)))}"
        yield (
            f"pairs of {len(VALUES)} values: {self._possible - len(self.missing)} occurred,"
            f" {len(self.missing)} did not, {len(self._impossible)} cannot"
        )
