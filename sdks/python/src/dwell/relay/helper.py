"""The helper process that relays gRPC calls. It receives one socket per channel over stdin and exits on EOF."""

import asyncio
import contextlib
import os
import socket
import threading
from typing import Any

import grpc.aio

from dwell.relay.frames import DISCONNECTED, received, send
from dwell.wire.channels import open_channel


def main() -> None:
    """Serves channels until stdin is closed, then exits the process."""
    # Close inherited descriptors, such as a web server's listening socket, so that the helper does not keep them open.
    os.closerange(3, max(map(int, os.listdir("/dev/fd"))) + 1)
    control, loop = socket.socket(fileno=0), asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()
    serving = set()
    while descriptors := socket.recv_fds(control, 1, 1)[1]:
        serving.add(one := asyncio.run_coroutine_threadsafe(_serve(socket.socket(fileno=descriptors[0])), loop))
        one.add_done_callback(serving.discard)
    os._exit(0)


async def _serve(connection: socket.socket) -> None:
    reader, writer = await asyncio.open_connection(sock=connection)
    frames = received(reader)
    calls: dict[int, Any] = {}
    answering: set[asyncio.Task[None]] = set()
    try:
        async with open_channel(*await anext(frames)) as channel:
            answering.add(asyncio.create_task(_report_disconnect(writer, channel)))
            async for frame in frames:
                match frame:
                    case "begin", call, kind, path, requests, options:
                        calls[call] = getattr(channel, kind)(path)(*requests, **options)
                    case "end", call:
                        calls.pop(call).cancel()
                    case verb, call, request_number, request:
                        answering.add(
                            task := asyncio.create_task(_answer(writer, request_number, calls[call], verb, request))
                        )
                        task.add_done_callback(answering.discard)
    finally:
        for call in calls.values():
            call.cancel()
        for task in answering:
            task.cancel()
        writer.close()


async def _report_disconnect(writer: asyncio.StreamWriter, channel: Any) -> None:
    with contextlib.suppress(grpc.aio.UsageError):
        await channel.channel_ready()
        await channel.wait_for_state_change(grpc.ChannelConnectivity.READY)
        send(writer, DISCONNECTED, None)


async def _answer(writer: asyncio.StreamWriter, request_number: int, call: Any, verb: str, request: bytes) -> None:
    answer: object = None
    try:
        if verb == "result":
            answer = await call, tuple(await call.initial_metadata())
        elif verb == "write":
            await call.write(request)
        elif (response := await call.read()) is not grpc.aio.EOF:
            answer = response
    except Exception as error:
        answer = error
    send(writer, request_number, answer)
