"""Waiting on an event loop for a future that any thread completes."""

import asyncio
import threading

from starling_worker._base.loop import spawn_on, wait_for
from starling_worker._link.requests import new_future


async def test_waiters_continue_in_order_although_one_is_cancelled():
    future, continued = new_future(), []

    async def wait(number):
        await wait_for(future)
        continued.append(number)

    tasks = [asyncio.create_task(wait(number)) for number in range(3)]
    await asyncio.sleep(0)
    tasks.pop(1).cancel()
    future.set_result(None)
    await asyncio.gather(*tasks)
    await wait(3)
    assert continued == [0, 2, 3]


async def test_another_thread_wakes_an_idle_loop():
    future, loop = new_future(), asyncio.get_running_loop()

    async def complete():
        assert asyncio.get_running_loop() is loop
        threading.Timer(0.01, future.set_result, [None]).start()

    await asyncio.to_thread(spawn_on, loop, complete())
    await asyncio.wait_for(wait_for(future), 30)
    assert future.done()


def test_future_can_complete_after_the_timeout_and_the_end_of_the_loop(caplog):
    future = new_future()
    asyncio.run(wait_for(future, 0.01))
    thread = threading.Thread(target=future.set_result, args=[None])
    thread.start()
    thread.join()
    assert (future.done(), caplog.records) == (True, [])
