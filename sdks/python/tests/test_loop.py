from dwell.blocking.loop import LOOP


def test_callbacks_run_in_order_before_later_work() -> None:
    seen: list[int] = []

    async def look() -> list[int]:
        return list(seen)

    for number in range(1000):
        LOOP.call_soon(seen.append, number, within_s=3600 * (number % 2))
    assert LOOP.run(look()) == list(range(1000))
