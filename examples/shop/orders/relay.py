"""Publishes the rows of the outbox. Any number of instances may run, and end at any time."""

import asyncio
import logging

import psycopg
import quorate
from psycopg.rows import DictRow

from orders.database import Connection, pool
from orders.traces import write_spans

IDLE_SECONDS = 0.2


class BadHeadersError(Exception):
    """A row has headers that no message can have."""


# The locks make the relays take turns.
NEXT_ROWS = """SELECT number, id, key, value::text, headers FROM outbox
               ORDER BY number LIMIT 500 FOR UPDATE"""
MOVE_ASIDE = """INSERT INTO outbox_refused (number, id, key, value, headers, reason)
                SELECT number, id, key, value, headers, %s FROM outbox WHERE number = %s"""
REFUSALS = quorate.MessageTooLargeError, quorate.InvalidArgumentError, BadHeadersError


def headers_of(row: DictRow) -> dict[str, str]:
    headers = row["headers"]
    if isinstance(headers, dict) and all(isinstance(value, str) for value in headers.values()):
        return headers
    raise BadHeadersError("the headers are not an object of strings")


async def relay(database: Connection, producer: quorate.Producer) -> int:
    """Returns how many rows have left the outbox."""
    by_key: dict[str, list[DictRow]] = {}
    for row in await (await database.execute(NEXT_ROWS)).fetchall():
        by_key.setdefault(row["key"], []).append(row)
    done: list[int] = []
    refused: list[tuple[str, int]] = []

    async def publish(key: str) -> None:
        # One after the other, so that none overtakes a failed one. The limit keeps the turn short.
        for row in by_key[key][:50]:
            try:
                await producer.send(row["value"], key=key, id=row["id"], headers=headers_of(row))
            except REFUSALS as error:
                logging.error("moving row %s to outbox_refused: %s", row["number"], error)
                refused.append((str(error), row["number"]))
            except quorate.Error as error:
                logging.warning("could not publish row %s; will retry: %s", row["number"], error)
                return
            done.append(row["number"])

    await asyncio.gather(*map(publish, by_key))
    await database.cursor().executemany(MOVE_ASIDE, refused)
    await database.execute("DELETE FROM outbox WHERE number = ANY(%s)", (done,))
    return len(done)


async def main() -> None:
    write_spans("relay")
    quorate.enable_opentelemetry()

    async with pool, quorate.Client() as client, client.producer("orders") as producer:
        while True:
            try:
                async with pool.connection() as database:
                    if await relay(database, producer):
                        continue
            except psycopg.DatabaseError as error:
                logging.warning("could not use the outbox; will retry: %s", error)
            await asyncio.sleep(IDLE_SECONDS)


if __name__ == "__main__":
    asyncio.run(main())
