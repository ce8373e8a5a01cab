import dwell
from dwell.settings import FIELDS


def test_every_setting_of_the_api_is_an_option() -> None:
    assert set(dwell.QueueSettings.__annotations__) == FIELDS.keys() - {"amqp"}
