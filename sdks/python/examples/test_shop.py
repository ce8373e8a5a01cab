"""Tests the shop with its real worker, outbox and database, on a clock that the tests advance.

The `database_url` fixture is a PostgreSQL database in which `dwell outbox init --apply` has run.
"""

from unittest.mock import Mock

import pytest
import shop

from dwell.testing import TestServer


@pytest.fixture(autouse=True)
def empty_shop(dwell_test_server: TestServer, database_url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DATABASE_URL", database_url)
    shop.set_up()

    with shop.database() as db:
        db.execute("TRUNCATE orders, dwell.outbox")


def status(order_id: int) -> str:
    with shop.database() as db:
        [(found,)] = db.execute("SELECT status FROM orders WHERE id = %s", [order_id])
    return str(found)


def test_unpaid_order_is_cancelled_after_30_minutes(dwell_test_server: TestServer, database_url: str) -> None:
    order_id = shop.place_order("ada@example.com")

    dwell_test_server.advance("29m", workers=[shop.worker], outbox=database_url)
    assert status(order_id) == "open"

    dwell_test_server.advance("1m", workers=[shop.worker], outbox=database_url)
    assert status(order_id) == "cancelled"


def test_receipt_is_retried_until_it_is_sent(
    dwell_test_server: TestServer, database_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    send_mail = Mock(side_effect=[ConnectionError(), ConnectionError(), None])
    monkeypatch.setattr(shop, "send_mail", send_mail)

    order_id = shop.place_order("ada@example.com")
    shop.pay(order_id)
    dwell_test_server.advance("1h", workers=[shop.worker], outbox=database_url)

    assert status(order_id) == "paid"
    assert send_mail.call_count == 3
    send_mail.assert_called_with("ada@example.com", f"Thank you for order {order_id}.")
