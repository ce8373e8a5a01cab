"""Job types, and the selection of a handler by a job's kind."""

from collections.abc import Callable

from dwell.errors import InvalidArgument, UnknownKind
from dwell.received import KIND_HEADER, Content

_KIND_ATTRIBUTE = "__dwell_kind__"


def job[Job](kind: str) -> Callable[[type[Job]], type[Job]]:
    """Marks a dataclass as a job type. Its values are published as JSON, with `kind` in the header `kind`.

        @dwell.job("welcome")
        @dataclass
        class Welcome:
            to: str

    A `Router` selects the handler by the kind. Stored jobs keep their kind, so do not change it when you rename the class.
    """
    if not isinstance(kind, str) or not kind:
        raise InvalidArgument(f'`kind` must be a nonempty str, as in @dwell.job("welcome") (got {kind!r})')

    def mark(job_type: type[Job]) -> type[Job]:
        setattr(job_type, _KIND_ATTRIBUTE, kind)
        return job_type

    return mark


def kind_of(job_type: type) -> str:
    """Returns the kind of a job type, or an empty string for any other type."""
    return getattr(job_type, _KIND_ATTRIBUTE, "")


class Routes[Message: Content, Result]:
    """The handlers of a blocking or asyncio `Router`, by kind."""

    def __init__(self) -> None:
        self._handlers: dict[str, Callable[[Message], Result]] = {}

    def register[Job](
        self, job_type: type[Job]
    ) -> Callable[[Callable[[Message, Job], Result]], Callable[[Message, Job], Result]]:
        """Returns a decorator that adds the handler for a job type. The handler receives the message and the decoded job.

        A body that does not match the type fails its attempt and is retried, because a newer worker may understand it.

        Raises `InvalidArgument` if the type is not marked with `job`, or if its kind already has a handler.
        """
        kind = kind_of(job_type)
        if not kind:
            raise InvalidArgument(f'{job_type!r} is not a job type; decorate it with @dwell.job("KIND")')

        def add(handler: Callable[[Message, Job], Result]) -> Callable[[Message, Job], Result]:
            self.handle(kind)(lambda message: handler(message, message.json(job_type)))
            return handler

        return add

    def handle(self, kind: str) -> Callable[[Callable[[Message], Result]], Callable[[Message], Result]]:
        """Returns a decorator that adds a handler that receives only the message. "" selects messages without a kind.

        Raises `InvalidArgument` if the kind already has a handler.
        """

        def add(handler: Callable[[Message], Result]) -> Callable[[Message], Result]:
            if kind in self._handlers:
                raise InvalidArgument(f"job kind {kind!r} already has a handler")

            self._handlers[kind] = handler
            return handler

        return add

    def _handler_for(self, message: Message) -> Callable[[Message], Result]:
        if message.kind in self._handlers:
            return self._handlers[message.kind]

        problem = f"no handler for kind {message.kind!r}" if message.kind else f"the job has no `{KIND_HEADER}` header"
        raise UnknownKind(f"{problem}; this worker handles {sorted(self._handlers)}")
