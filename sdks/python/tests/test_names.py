"""With and without asyncio a program says the same."""

import pytest

import dwell

_FOR_THE_CLIENT_ITSELF = {"Consumer": {"next_now"}, "Message": {"conclude", "lease", "settled", "settled_elsewhere"}}
_SET_WHEN_IT_IS_MADE = {"Transaction": {"published"}}


def names(thing: object) -> set[str]:
    return {name for name in dir(thing) if not name.startswith("_")}


@pytest.mark.parametrize("name", dwell.aio.__all__)
def test_neither_side_has_a_method_that_the_other_lacks(name: str) -> None:
    different = names(getattr(dwell, name)) ^ names(getattr(dwell.aio, name))
    assert different == (_FOR_THE_CLIENT_ITSELF | _SET_WHEN_IT_IS_MADE).get(name, set())
