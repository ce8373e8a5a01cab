from dwell.blocking.loop import LOOP


def test_what_the_loop_was_told_is_done_in_order_and_before_later_work() -> None:
    heard: list[int] = []

    async def look() -> list[int]:
        return list(heard)

    for number in range(1000):
        LOOP.tell(heard.append, number, within_s=3600 * (number % 2))
    assert LOOP.run(look()) == list(range(1000))
