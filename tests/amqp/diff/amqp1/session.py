"""A minimal AMQP 1.0 client with one session. Unlike Proton's engine, it can set `echo` and shows every frame."""

import asyncio
import itertools
import struct
from dataclasses import dataclass, field

from pika import URLParameters
from proton import symbol, ubyte, uint

from amqp1.codec import composite, decode, encode, fields_of
from connection import REPLY_TIMEOUT_S, BrokerError

FRAME_BYTES_MAX = 4096  # Small, so that both directions split messages.
PAYLOAD_BYTES_MAX = FRAME_BYTES_MAX - 96
WINDOW = uint(1_000_000)
SENDER, RECEIVER = False, True


@dataclass
class Link:
    name: str
    handle: uint
    attach: object = None  # The broker's frame.
    detach: object = None  # The broker's frame.
    count: int = 0  # The link's delivery-count.
    flows: list = field(default_factory=list)
    deliveries: list = field(default_factory=list)  # The first transfer of each, with the whole message as `payload`.
    partial: object = None


class Session:
    def __init__(self, reader, writer):
        self.reader, self.writer = reader, writer
        self.links = []  # By this side's handle.
        self.remote_links = {}  # By the broker's handle.
        self.outcomes = {}  # By delivery ID.
        self.delivery_ids = itertools.count()
        self.next_incoming_id = self.next_outgoing_id = 0

    @classmethod
    async def open(cls, url):
        target = URLParameters(url)
        self = cls(*await asyncio.open_connection(target.host, target.port))
        await self.exchange_headers(b"AMQP\3\1\0\0")
        await self.receive()
        login = f"\0{target.credentials.username}\0{target.credentials.password}".encode()
        self.send("sasl_init", mechanism=symbol("PLAIN"), response=login)
        await self.receive()
        await self.exchange_headers(b"AMQP\0\1\0\0")
        self.send("open", container_id="diff", max_frame_size=uint(FRAME_BYTES_MAX))
        await self.receive()
        self.send("begin", next_outgoing_id=uint(0), incoming_window=WINDOW, outgoing_window=WINDOW)
        self.next_incoming_id = (await self.receive()).next_outgoing_id
        return self

    async def exchange_headers(self, header):
        self.writer.write(header)
        await self.reader.readexactly(len(header))

    def send(self, kind, payload=b"", **fields):
        body = encode(composite(kind, **fields)) + payload
        self.writer.write(struct.pack(">IBBH", 8 + len(body), 2, kind.startswith("sasl"), 0) + body)

    async def attach(self, role, address, settled=False, name=None, properties=None):
        """Returns a link once it can be used, or the broker has detached it."""
        link = Link(name or f"link-{len(self.links)}", uint(len(self.links)))
        self.links.append(link)
        self.send(
            "attach",
            name=link.name,
            handle=link.handle,
            role=role,
            snd_settle_mode=ubyte(settled),
            rcv_settle_mode=ubyte(0),
            source=composite("source", address=address if role == RECEIVER or name else None),
            target=composite("target", address=address if role == SENDER or name else None),
            count=uint(0) if role == SENDER else None,
            properties=properties,
        )
        await self.until(lambda: link.detach or link.flows or (role == RECEIVER and link.attach and link.attach.source))
        return link

    async def detach(self, link):
        if not link.detach:
            link.detach = False  # Tells `handle` that the broker's frame is the reply.
            self.send("detach", handle=link.handle, closed=True)
            await self.until(lambda: link.detach)

    def flow(self, link, credit, drain=False, echo=False):
        self.send(
            "flow",
            next_incoming_id=uint(self.next_incoming_id % 2**32),
            incoming_window=WINDOW,
            next_outgoing_id=uint(self.next_outgoing_id),
            outgoing_window=WINDOW,
            handle=link.handle,
            count=uint(link.count % 2**32),
            credit=uint(credit),
            drain=drain,
            echo=echo,
        )

    def transfer(self, link, message, settled):
        """Sends a message, and returns its delivery ID."""
        delivery = uint(next(self.delivery_ids))
        first = {"id": delivery, "tag": b"%d" % delivery, "format": uint(0), "settled": settled}
        for start in range(0, len(message), PAYLOAD_BYTES_MAX):
            end = start + PAYLOAD_BYTES_MAX
            self.send("transfer", message[start:end], handle=link.handle, more=end < len(message), **first)
            self.next_outgoing_id += 1
        return delivery

    async def until(self, condition):
        try:
            async with asyncio.timeout(REPLY_TIMEOUT_S):
                while not condition():
                    self.handle(await self.receive())
        except TimeoutError:
            raise BrokerError("no reply") from None
        except (EOFError, OSError) as error:
            raise BrokerError("disconnected", str(error)) from None

    async def receive(self):
        body = b""
        while not body:  # An empty frame is a heartbeat.
            size, _ = struct.unpack(">II", await self.reader.readexactly(8))
            if size > FRAME_BYTES_MAX:
                raise BrokerError("frame too large")
            body = await self.reader.readexactly(size - 8)
        performative, payload = decode(body)
        frame = fields_of(performative)
        frame.payload = payload
        return frame

    def handle(self, frame):
        match frame.kind:
            case "attach":
                link = next(link for link in self.links if link.name == frame.name and not link.attach)
                link.attach = frame
                link.count = frame.count or 0
                self.remote_links[frame.handle] = link
            case "flow" if frame.handle is not None:
                link = self.remote_links[frame.handle]
                link.flows.append(frame)
                link.count = frame.count
            case "transfer":
                self.next_incoming_id += 1
                self.assemble(self.remote_links[frame.handle], frame)
            case "disposition":
                for delivery in range(frame.first, (frame.last or frame.first) + 1):
                    self.outcomes[delivery] = fields_of(frame.state)
            case "detach":
                link = self.remote_links.pop(frame.handle)
                if link.detach is None:
                    self.send("detach", handle=link.handle, closed=True)
                link.detach = frame
            case "end" | "close":
                raise BrokerError(f"{frame.kind} {condition_of(frame)}", description_of(frame))

    def assemble(self, link, frame):
        if link.partial:
            link.partial.payload += frame.payload
        else:
            link.partial = frame
            link.count += 1
        if not frame.more:
            link.deliveries.append(link.partial)
            link.partial = None

    def close(self):
        self.writer.close()


def condition_of(frame):
    return str(fields_of(frame.error).condition) if getattr(frame, "error", None) else ""


def description_of(frame):
    return fields_of(frame.error).description or "" if getattr(frame, "error", None) else ""
