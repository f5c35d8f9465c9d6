"""Packs `libquorate.so` and the licences into the wheel. `build.sh` sets the variables."""

from __future__ import annotations

import os
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class Library(BuildHookInterface):  # type: ignore[type-arg]
    """Adds the library and the tag of the machines on which it runs."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Called before the wheel is written."""
        names = ("LIBRARY", "NOTICES", "PLATFORM")
        library, notices, platform = (os.environ.get(f"QUORATE_WHEEL_{x}") for x in names)
        if not library or not notices or not platform:
            raise SystemExit("run python/build.sh, which builds the library and then the wheel")
        build_data["pure_python"] = False
        build_data["tag"] = f"py3-none-{platform}"
        build_data["force_include"][library] = "quorate/libquorate.so"
        build_data["force_include"][notices] = "quorate/THIRD-PARTY-NOTICES"
        build_data["force_include"][os.path.join(self.root, "../LICENSE")] = "quorate/LICENSE"
