"""Checks that the blocking and asyncio clients have the same API."""

import pytest

import dwell

_INTERNAL = {"Consumer": {"next_nowait", "on_demand"}, "Message": {"auto_settle", "lease", "settled", "mark_settled"}}
_INSTANCE_ATTRIBUTES = {"Transaction": {"published"}}


def names(thing: object) -> set[str]:
    return {name for name in dir(thing) if not name.startswith("_")}


@pytest.mark.parametrize("name", dwell.aio.__all__)
def test_blocking_and_asyncio_classes_have_the_same_methods(name: str) -> None:
    different = names(getattr(dwell, name)) ^ names(getattr(dwell.aio, name))
    assert different == (_INTERNAL | _INSTANCE_ATTRIBUTES).get(name, set())
