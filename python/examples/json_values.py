"""Publishes dictionaries as JSON and reads them again: `json_values.py TOPIC`."""

import asyncio
import json
import sys

import quorate

ORDERS = [{"item": "apples", "count": 3}, {"item": "pears", "count": 2}]
# Tells other clients, such as WebSocket subscribers, that a value is JSON.
HEADERS = {"content-type": "application/json"}


async def main(topic: str = "orders") -> None:
    """Skips values of other programs that are not JSON."""
    async with quorate.Client() as client:
        async with client.producer(topic) as producer:
            await producer.send_many(
                quorate.Message(json.dumps(order), headers=HEADERS) for order in ORDERS
            )
        async for record in client.subscribe(topic, start="earliest", until="tail"):
            try:
                order = json.loads(record.value or b"")
            except ValueError as error:
                print(f"{record.place} is not JSON: {error}", file=sys.stderr)
            else:
                print(f"{order['count']} {order['item']}")


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
