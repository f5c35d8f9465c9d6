from collections.abc import Iterator
from pathlib import Path
def unnamed(quorate: Path) -> Iterator[str]:
    return iter([])
