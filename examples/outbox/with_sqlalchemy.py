"""Starts the timeouts of orders 3 and 4 with SQLAlchemy, and cancels the first. Connects with libpq's environment variables."""

from datetime import timedelta

from sqlalchemy import BigInteger, create_engine
from sqlalchemy.dialects.postgresql import JSONB
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column


class Base(DeclarativeBase):
    pass


class Outbox(Base):
    __tablename__ = "outbox"
    __table_args__ = {"schema": "dwell"}

    id: Mapped[int] = mapped_column(BigInteger, primary_key=True)
    action: Mapped[str] = mapped_column(default="publish")
    queue: Mapped[str]
    message_id: Mapped[str | None]
    delay: Mapped[timedelta | None]
    body: Mapped[bytes | None]
    headers: Mapped[dict | None] = mapped_column(JSONB(none_as_null=True))


def start_timeout(session, order_id):
    session.add(Outbox(queue="timeouts", message_id=f"order-{order_id}", delay=timedelta(hours=1), body=b"cancel"))


def cancel_timeout(session, order_id):
    session.add(Outbox(action="recall", queue="timeouts", message_id=f"order-{order_id}"))


if __name__ == "__main__":
    with Session(create_engine("postgresql+psycopg://")) as session:
        with session.begin():
            start_timeout(session, 3)
            start_timeout(session, 4)
        with session.begin():
            cancel_timeout(session, 3)
