"""The router, which lets one worker handle several kinds of job."""

from collections.abc import Awaitable

from dwell.aio.message import Message
from dwell.aio.worker import complete
from dwell.jobs import Routes


class Router(Routes[Message, Awaitable[object]]):
    """A set of handlers, one for each kind of job. Pass `dispatch` to `worker`.

    ```python
    router = dwell.aio.Router()


    @router.register(Welcome)
    async def welcome(message: dwell.aio.Message, job: Welcome) -> None: ...


    mails = dwell.aio.worker("mails")(router.dispatch)
    ```
    """

    async def dispatch(self, message: Message) -> None:
        """Runs the handler for the message's kind.

        Raises `UnknownKind` if there is none, so the attempt fails and a newer worker can take the retry.
        """
        handler = self._handler_for(message)
        await complete(handler(message))
