"""Changes of a small Node package: which ones break the released listing.

TypeScript takes a second to start, so each test makes all its changes at once. No two breaking
changes concern the same line.
"""

from __future__ import annotations

import json
import tempfile
import unittest
from collections.abc import Iterable
from functools import cache
from pathlib import Path

from comparison import breaks
from listings import node_lines

OPTIONS = {"strict": True, "declaration": True, "lib": ["es5"], "types": [], "rootDir": "."}
FILES = {
    "package.json": {
        "name": "q",
        "exports": {
            ".": {"types": "./dist/index.d.ts"},
            "./browser": {"types": "./dist/browser/index.d.ts"},
        },
    },
    "tsconfig.json": {"compilerOptions": {**OPTIONS, "outDir": "dist"}, "files": ["index.ts"]},
    "tsconfig.browser.json": {
        "compilerOptions": {**OPTIONS, "outDir": "dist/browser"},
        "files": ["index.browser.ts"],
    },
}

# The text of index.browser.ts follows that of index.ts.
SEPARATOR = "// For pages."
SOURCE = """
export interface TopicSettings { partitions?: number }
export interface Receipt { offset: number; readonly topic: string; id: string; term: number }
export type Outcome = 'applied' | 'unknown';
interface Hidden {
  /** Default: 30,000. */
  timeoutMs?: number;
  parallel?: number; from?: string; limit?: number; retries?: number; raw?: boolean;
  url?: string; ack?: 'quorum' | 'none'; partition?: number; key?: string; topic: string;
}
const LIMIT = 2 * 50;
const DEFAULTS = { retries: 3 };
function variable(): string { return 'QUORATE_URL'.toString(); }
function orLatest(from: string | undefined): string { return from ?? 'latest'; }
export class Client {
  private helper = 0;
  constructor(options: Hidden) {
    const { timeoutMs = 30_000, url = variable(), partition } = options;
    const parallel = options.parallel ?? 1;
    const raw = options.raw === undefined ? false : options.raw;
    const { retries } = { ...DEFAULTS, ...options };
    const limit = options.limit || LIMIT;
    orLatest(options.from);
  }
  publish(value: string): Receipt;
  publish(values: string[]): Receipt[];
  publish(given: unknown): unknown { return given; }
  ping(): void {}
  flush(): void {}
  next(most = 1000): Outcome { return 'applied'; }
  run(handler: (job: { attempt: number }) => void): void {}
}
export class Reject extends Error { name = 'Reject'; }
class Retry {}
export { Retry };
// For pages.
export function messageId(name: string, { upper = false }: { upper?: boolean } = {}): string {
  return name;
}
"""

# A text of the source, its replacement, and the released line that is reported.
NEW = "q.Client.constructor(0)"
BREAKING = [
    ("TopicSettings", "TopicOptions", "q.TopicSettings type"),
    ("timeoutMs = 30_000", "timeoutMs = 10_000", f"{NEW}.timeoutMs defaults to 30000"),
    ("parallel ?? 1", "parallel ?? 2", f"{NEW}.parallel defaults to 1"),
    ("? false :", "? true :", f"{NEW}.raw defaults to false"),
    ("retries: 3", "retries: 4", f"{NEW}.retries defaults to 3"),
    ("2 * 50", "3 * 50", f"{NEW}.limit defaults to 100"),
    ("'latest'", "'earliest'", f'{NEW}.from defaults to "latest"'),
    ("QUORATE_URL", "QUORATE_HOST", f'{NEW}.url has a default from "QUORATE_URL"'),
    ("partition }", "partition = 0 }", f"{NEW}.partition has no constant default"),
    ("most = 1000", "most = 1", "q.Client.next(0) defaults to 1000"),
    ("upper = false", "upper = true", "q/browser.messageId(1).upper defaults to false"),
    ("name: string,", "name: number,", "q/browser.messageId(0) accepts string"),
    ("key?:", "key:", f"{NEW} accepts {{topic}}"),
    ("'quorum' | ", "", f'{NEW}.ack accepts "quorum"'),
    ("offset: number", "offset: number | null", "q.Client.publish().offset is number"),
    ("id: string", "id?: string", "q.Client.publish().id is string"),
    ("term:", "readonly term:", "q.Receipt.term can be assigned"),
    ("'unknown'", "'unknown' | 'z'", 'q.Client.next() is "applied" | "unknown"'),
    ("publish(values: string[]): Receipt[];", "", "q.Client.publish(0) accepts Array"),
    ("ping()", "ping(z: string)", "q.Client.ping takes 0 arguments"),
    ("flush()", "private flush()", "q.Client.flush is function"),
    ("attempt:", "tries:", "q.Client.run(0)(0).attempt is number"),
    (" extends Error", "", "q.Reject extends Error"),
    ("'Reject'", "'Refuse'", 'q.Reject.name begins as "Reject"'),
    ("export { Retry }", "export type { Retry }", "q.Retry class"),
]

COMPATIBLE = [
    ("Hidden", "Renamed"),
    ("helper", "renamed"),
    ("variable", "renamedToo"),
    ("Default: 30,000.", "Half a minute."),
    ("timeoutMs = 30_000, ", ""),
    ("    orLatest(", "    const ms = options.timeoutMs ?? DEFAULTS.timeoutMs;\n    orLatest("),
    ("retries: 3", "retries: 3, timeoutMs: 30 * 1000"),
    ("options.parallel ?? 1", "(({ parallel: given = 1 }: Renamed) => given)(options)"),
    ("key?: string; topic: string", "key?: string | null; topic?: string; z?: number"),
    ("'quorum' | 'none'", "string"),
    ("term: number", "term: number; z: number"),
    ("ping(): void {}", "ping(z?: string): void {} z(): void {}"),
    ("values: string[]", "renamed: readonly string[]"),
    ("publish(given", "publish(z: number): number; publish(given"),
    ("attempt: number }", "attempt: number; z: number }, z: number"),
    ("name: string,", "name: string | number,"),
    ("class Retry {}", "class Retry {} export const z = 1;"),
]


@cache
def lines(source: str) -> list[str]:
    with tempfile.TemporaryDirectory() as directory:
        for name, content in FILES.items():
            Path(directory, name).write_text(json.dumps(content))
        for name, text in zip(["index.ts", "index.browser.ts"], source.split(SEPARATOR)):
            Path(directory, name).write_text(text)
        return node_lines(Path(directory))


def changed(replacements: Iterable[tuple[str, str]]) -> list[str]:
    source = SOURCE
    for old, new in replacements:
        assert old in source, old
        source = source.replace(old, new)
    return breaks(lines(SOURCE), lines(source))


class Comparison(unittest.TestCase):
    def test_breaking_change_is_reported(self) -> None:
        messages = changed((old, new) for old, new, _ in BREAKING)

        for old, new, line in BREAKING:
            with self.subTest(old=old, new=new):
                assert any(message.startswith(f"- {line}") for message in messages), messages

    def test_compatible_change_passes(self) -> None:
        messages = changed(COMPATIBLE)

        assert not messages, messages
