"""Runs the programs of `docs/guides/recipes.md` as they stand there."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

from quorate import blocking
from quorate.testing.blocking import Cluster

_PAGE = (Path(__file__).parents[2] / "docs/guides/recipes.md").read_text()


def _block(start: str) -> str:
    (block,) = re.findall(rf"```\w+\n({re.escape(start)}.*?)```", _PAGE, re.DOTALL)
    return str(block)


def _run(program: str, *arguments: str) -> str:
    command = [sys.executable, "-c", program, *arguments]
    return subprocess.check_output(command, text=True, timeout=50)


def test_request_is_answered_by_a_work_queue(client: blocking.Client) -> None:
    assert _run(_block("# prices.py")) == "0.40\n"
    assert client.admin.describe_group("prices")["settings"]["order"] == "none"


def test_short_lived_program_can_run_again(cluster: Cluster) -> None:
    outputs = [_run(_block("# uploaded.py"), upload) for upload in ("7", "7", "8")]
    assert outputs == ["stored\n", "known already\n", "stored\n"]


def test_recurring_job_is_stored_once_for_each_hour(client: blocking.Client) -> None:
    for seconds in (0, 3599, 3600):
        script = _block("# hourly.sh").replace("date -u", f"date -u -d @{seconds}")
        script = script.replace("quorate pub", '"$QUORATE_BIN" pub')
        subprocess.run(["sh", "-ec", script], check=True, timeout=50)

    jobs = client.subscribe("reports", start="earliest", until="tail")
    assert [job.text() for job in jobs] == ["1970-01-01T00:00Z", "1970-01-01T01:00Z"]


def test_json_of_each_client_is_read(tmp_path: Path) -> None:
    (tmp_path / "fruit.py").write_text(_block("# fruit.py"))
    program = os.environ["QUORATE_BIN"]
    commands = _block("quorate topic create fruit")
    script = f'quorate() {{ "$QUORATE_BIN" "$@"; }}\n{{ {commands} }} >&2\n"$PYTHON" fruit.py'
    kept = {name: value for name, value in os.environ.items() if "QUORATE_CLIENT" not in name}
    homes = dict.fromkeys(("XDG_CONFIG_HOME", "XDG_DATA_HOME"), str(tmp_path))
    dev = [program, "dev", "--nodes", "1", "--base-port", "0", "--data", str(tmp_path / "data")]
    output = subprocess.check_output(
        [*dev, "--", "bash", "-ec", script],
        cwd=tmp_path,
        env={**kept, **homes, "PYTHON": sys.executable},
        text=True,
        timeout=50,
    )
    assert output.splitlines()[-3:] == ["3 apples", "2 pêches", "4 plums"]
