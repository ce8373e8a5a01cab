"""The router, which lets one worker handle several kinds of job."""

from dwell.aio.worker import check_result
from dwell.blocking.message import Message
from dwell.jobs import Routes


class Router(Routes[Message, object]):
    """A set of handlers, one for each kind of job. Pass `dispatch` to `worker`.

    ```python
    router = dwell.Router()


    @router.register(Welcome)
    def welcome(message: dwell.Message, job: Welcome) -> None: ...


    mails = dwell.worker("mails")(router.dispatch)
    ```
    """

    def dispatch(self, message: Message) -> None:
        """Runs the handler for the message's kind.

        Raises `UnknownKind` if there is none, so the attempt fails and a newer worker can take the retry.
        """
        handler = self._handler_for(message)
        check_result(handler(message))
