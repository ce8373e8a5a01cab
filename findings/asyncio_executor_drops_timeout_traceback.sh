#!/usr/bin/env bash
# asyncio in CPython 3.11.7 and 3.12.1 (https://www.python.org). CPython 3.13.0 is not affected.
#
# An exception raised in `loop.run_in_executor` reaches the caller with its traceback and its cause, except for the
# built-in `TimeoutError`, such as that of a socket. asyncio replaces it with a new instance that has neither. The
# workaround is to return the exception from the thread and raise it in the coroutine.
#
# Requires one of those versions as python3 or in PYTHON. Prints the observed behavior, and fails if it has changed.
set -euo pipefail
"${PYTHON:-python3}" - <<'PROGRAM'
import asyncio
import traceback


def handler(kind):
    raise kind() from KeyError()


async def kept(kind):
    try:
        await asyncio.get_running_loop().run_in_executor(None, handler, kind)
    except kind as error:
        frame, cause = ", in handler" in traceback.format_exc(), error.__cause__ is not None
        print(f"{kind.__name__}: keeps the handler's frame: {frame}; keeps its cause: {cause}")
        return frame, cause


assert asyncio.run(kept(ConnectionError)) == (True, True)
assert asyncio.run(kept(TimeoutError)) == (False, False)
PROGRAM
