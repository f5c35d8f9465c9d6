"""Publishes the rows of the outbox. Any number of instances may run, and end at any time."""

import asyncio
import logging

import psycopg
import quorate
from psycopg.rows import DictRow

from orders.database import Connection, pool
from orders.traces import write_spans

IDLE_SECONDS = 0.2

# Only the oldest row of each key, so that no event overtakes one that has to be sent again.
NEXT_ROWS = """
    SELECT * FROM outbox AS this
    WHERE NOT EXISTS (SELECT FROM outbox WHERE key = this.key AND number < this.number)
    ORDER BY number LIMIT 500 FOR UPDATE SKIP LOCKED"""
MOVE_ASIDE = "INSERT INTO outbox_refused SELECT *, %s FROM outbox WHERE number = %s"


def message(row: DictRow) -> quorate.Message:
    return quorate.Message(row["value"], key=row["key"], id=row["id"], headers=row["headers"])


async def relay(database: Connection, producer: quorate.Producer) -> int:
    """Returns how many rows have left the outbox."""
    rows = await (await database.execute(NEXT_ROWS)).fetchall()
    results = await producer.send_many(map(message, rows), return_exceptions=True)

    done = []
    for row, result in zip(rows, results, strict=True):
        if isinstance(result, quorate.MessageTooLargeError | quorate.InvalidArgumentError):
            logging.error("moving row %s to outbox_refused: %s", row["number"], result)
            await database.execute(MOVE_ASIDE, (str(result), row["number"]))
        elif isinstance(result, quorate.Error):
            logging.warning("could not publish row %s; will retry: %s", row["number"], result)
            continue
        done.append(row["number"])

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
