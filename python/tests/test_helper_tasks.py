"""What `flush` and `commit` tell a task that calls them for the task that has started it."""

from __future__ import annotations

import asyncio
import contextvars
import gc
from collections.abc import Awaitable, Callable, Iterator
from typing import NamedTuple

import pytest

import quorate

Step = Callable[[], Awaitable[object]]

# The topics have one partition, so a message for this one fails.
_MISSING = 7
_WAIT = 30


class Shared(NamedTuple):
    """A producer or a member."""

    lose: Step
    confirm: Step


async def _producer(client: quorate.Client, topic: str) -> Shared:
    async def lose() -> None:
        producer.send("lost", partition=_MISSING).cancel()

    producer = await client.producer(topic)
    return Shared(lose, lambda: producer.flush())


async def _member(client: quorate.Client, topic: str) -> Shared:
    async def lose() -> None:
        (await group.__anext__()).ack()
        held = await group.__anext__()
        await client.admin.reset_group(topic, "offset:1")
        while held.is_owned:  # noqa: ASYNC110 - no event reports it
            await asyncio.sleep(0.01)

    for value in "acknowledged", "held":
        await client.publish(topic, value)
    group = await client.group(topic, [topic], commit="manual")
    return Shared(lose, lambda: group.commit())


Play = Callable[[Callable[[Shared], Awaitable[None]]], None]


@pytest.fixture(params=[_producer, _member])
def play(request: pytest.FixtureRequest, topic: str) -> Play:
    async def main(scenario: Callable[[Shared], Awaitable[None]]) -> None:
        async with quorate.Client() as client:
            await scenario(await request.param(client, topic))

    return lambda scenario: asyncio.run(asyncio.wait_for(main(scenario), _WAIT))


async def _fails(step: Step) -> bool:
    try:
        await step()
    except quorate.Error:
        return True
    return False


async def _fails_in_unrelated_task(step: Step) -> bool:
    return await contextvars.Context().run(lambda: asyncio.create_task(_fails(step)))


async def _fails_in_helper(step: Step) -> bool:
    return await asyncio.shield(_fails(step))


async def _fails_in_both_helpers(step: Step) -> bool:
    return all(await asyncio.gather(_fails(step), _fails(step)))


async def _fails_in_helper_with_limit(step: Step) -> bool:
    return await _fails_in_helper(lambda: asyncio.wait_for(step(), _WAIT))


async def _fails_in_nested_helper(step: Step) -> bool:
    async def outer() -> bool:
        # A cancelled call changes nothing, but the package knows this task from then on.
        asyncio.ensure_future(step()).cancel()
        return await _fails_in_helper(step)

    return await asyncio.create_task(outer())


@pytest.mark.parametrize("other_is_first", [False, True])
@pytest.mark.parametrize(
    "fails",
    [
        _fails_in_helper,
        _fails_in_both_helpers,
        _fails_in_helper_with_limit,
        _fails_in_nested_helper,
    ],
)
def test_helper_and_creator_each_hear_once(
    play: Play, fails: Callable[[Step], Awaitable[bool]], other_is_first: bool
) -> None:
    async def scenario(shared: Shared) -> None:
        await shared.lose()
        if other_is_first:
            assert await _fails_in_unrelated_task(shared.confirm)

        assert [await fails(shared.confirm), await fails(shared.confirm)] == [True, False]
        assert [await _fails(shared.confirm), await _fails(shared.confirm)] == [True, False]

    play(scenario)


def test_helper_repeats_nothing_that_its_creator_heard(play: Play) -> None:
    async def scenario(shared: Shared) -> None:
        await shared.lose()

        assert await _fails(shared.confirm)
        assert not await _fails_in_helper(shared.confirm)

    play(scenario)


def test_helper_hears_nothing_of_another_task(play: Play) -> None:
    async def scenario(shared: Shared) -> None:
        await shared.confirm()
        await asyncio.ensure_future(shared.lose())
        assert await _fails_in_unrelated_task(shared.confirm)

        assert not await _fails_in_helper(shared.confirm)

    play(scenario)


def test_helper_hears_after_its_creator_has_ended(play: Play) -> None:
    async def scenario(shared: Shared) -> None:
        async def helper() -> bool:
            assert await _fails_in_unrelated_task(shared.confirm)
            gc.collect()
            return await _fails(shared.confirm)

        async def creator() -> asyncio.Task[bool]:
            await shared.lose()
            return asyncio.create_task(helper())

        helping = await asyncio.create_task(creator())
        assert await helping

    play(scenario)


def test_cancelled_helper_leaves_the_failure(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client, client.producer(topic) as producer:
            producer.send("lost", partition=_MISSING).cancel()
            assert await _fails_in_unrelated_task(producer.flush)

            producer.send("keeps the flush waiting")
            helper = asyncio.create_task(_fails(producer.flush))
            await asyncio.sleep(0)
            assert helper.cancel()

            assert await _fails_in_helper(producer.flush)

    asyncio.run(main())


def test_helpers_of_one_batch_hear_of_their_creators(topic: str) -> None:
    async def main() -> None:
        async def request(partition: int) -> bool:
            producer.send("a", partition=partition).cancel()
            await _fails_in_unrelated_task(producer.flush)
            return await _fails_in_helper(producer.flush)

        async with quorate.Client() as client, client.producer(topic) as producer:
            assert await asyncio.gather(*map(request, [0, _MISSING] * 2)) == [False, True] * 2

    asyncio.run(main())


def test_refused_atomic_batch_fails_no_helper(topic: str) -> None:
    async def main() -> None:
        async with quorate.Client() as client, client.producer(topic) as producer:
            with pytest.raises(quorate.InvalidArgumentError):
                await producer.publish_atomic(["without an id", quorate.Message("with", id=1)])

            assert not await _fails_in_helper(producer.flush)

    asyncio.run(main())


async def _catch_send(producer: quorate.Producer) -> None:
    assert await _fails(lambda: producer.send("lost", partition=_MISSING))


async def _catch_send_many(producer: quorate.Producer) -> None:
    assert await _fails(lambda: producer.send_many([quorate.Message("lost", partition=_MISSING)]))


async def _catch_one_of_two(producer: quorate.Producer) -> None:
    await _catch_send(producer)
    producer.send("lost", partition=_MISSING).cancel()


async def _interrupt_send_many(producer: quorate.Producer) -> None:
    def messages() -> Iterator[quorate.Message]:
        yield quorate.Message("lost", partition=_MISSING)
        raise LookupError

    with pytest.raises(LookupError):
        await producer.send_many(messages())


@pytest.mark.parametrize(
    ("lose", "is_caught"),
    [
        (_catch_send, True),
        (_catch_send_many, True),
        (_catch_one_of_two, False),
        (_interrupt_send_many, False),
    ],
)
def test_tasks_with_own_messages_hear_only_what_their_creator_has_not_caught(
    topic: str, lose: Callable[[quorate.Producer], Awaitable[None]], is_caught: bool
) -> None:
    async def main() -> None:
        async def request() -> bool:
            producer.send("stored").cancel()
            return await _fails(producer.flush)

        async with quorate.Client() as client, client.producer(topic) as producer:
            await lose(producer)
            assert await _fails_in_unrelated_task(producer.flush)

            assert set(await asyncio.gather(request(), request())) == {not is_caught}
            # A helper that only flushes does so for its creator.
            assert await _fails_in_helper(producer.flush) == is_caught

    asyncio.run(main())
