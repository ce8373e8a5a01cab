"""A minimal AMQP client on pika's codec. Unlike pika's clients, it pipelines calls and never settles a delivery itself."""

import asyncio
import struct

from pika import URLParameters, frame, spec

REPLY_TIMEOUT_S = 30
EVENTS = (spec.Basic.Ack, spec.Basic.Cancel, spec.Basic.Deliver, spec.Basic.Nack, spec.Basic.Return)


class BrokerError(Exception):
    """The broker closed a channel or the connection, or did not reply."""

    def __init__(self, code, text=""):
        super().__init__(code, text)
        self.code, self.text = code, text


class Connection:
    def __init__(self, reader, writer):
        self.reader, self.writer = reader, writer
        self.events = []

    @classmethod
    async def open(cls, url):
        target = URLParameters(url)
        self = cls(*await asyncio.open_connection(target.host, target.port))
        self.writer.write(frame.ProtocolHeader().marshal())
        await self.receive()
        login = f"\0{target.credentials.username}\0{target.credentials.password}"
        [tune] = await self.call(0, spec.Connection.StartOk({}, "PLAIN", login))
        self.send(0, spec.Connection.TuneOk(tune.channel_max, tune.frame_max, heartbeat=0))
        await self.call(0, spec.Connection.Open(target.virtual_host))
        return self

    def send(self, channel, method, properties=None, body=None):
        frames = [frame.Method(channel, method)]
        if body:
            frames += [frame.Header(channel, len(body), properties), frame.Body(channel, body)]
        self.writer.write(b"".join(each.marshal() for each in frames))

    async def call(self, channel, *methods):
        """Sends the methods and returns their replies. Anything else that arrives is added to `events`."""
        self.writer.write(b"".join(frame.Method(channel, method).marshal() for method in methods))
        replies = []
        while len(replies) < len(methods):
            method = await self.receive()
            (self.events if isinstance(method, EVENTS) else replies).append(method)
        return replies

    async def receive(self):
        """Returns the next method, with its `channel`, and its `properties` and `body` if it has content."""
        try:
            async with asyncio.timeout(REPLY_TIMEOUT_S):
                received = await self.read_frame()
                method = received.method
                method.channel = received.channel_number
                if spec.has_content(method.INDEX):
                    method.properties, method.body = await self.read_content()
        except TimeoutError:
            raise BrokerError("no reply") from None
        except (EOFError, OSError) as error:
            raise BrokerError("disconnected", str(error)) from None
        if isinstance(method, spec.Channel.Close | spec.Connection.Close):
            raise BrokerError(f"{method.NAME} {method.reply_code}", method.reply_text)
        return method

    async def read_content(self):
        header = await self.read_frame()
        body = b""
        while len(body) < header.body_size:
            body += (await self.read_frame()).fragment
        # Latin-1 maps every byte to a character, so binary bodies are compared exactly too.
        return header.properties, body.decode("latin-1")

    async def read_frame(self):
        header = await self.reader.readexactly(spec.FRAME_HEADER_SIZE)
        _, _, size = struct.unpack(">BHL", header)
        return frame.decode_frame(header + await self.reader.readexactly(size + spec.FRAME_END_SIZE))[1]

    def close(self):
        self.writer.close()
