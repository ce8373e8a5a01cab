"""AMQP 1.0's composite types and message sections, on Qpid Proton's codec. Decoded values keep their AMQP types."""

from types import SimpleNamespace

from proton import Data, Described, ulong

# The descriptor of each type, and its fields up to the last that the test uses.
COMPOSITES = {
    "open": (0x10, "container_id hostname max_frame_size"),
    "begin": (0x11, "remote_channel next_outgoing_id incoming_window outgoing_window"),
    "attach": (0x12, "name handle role snd_settle_mode rcv_settle_mode source target unsettled incomplete count"
               " max_message_size offered desired properties"),
    "flow": (0x13, "next_incoming_id incoming_window next_outgoing_id outgoing_window handle count credit available"
             " drain echo"),
    "transfer": (0x14, "handle id tag format settled more"),
    "disposition": (0x15, "role first last settled state"),
    "detach": (0x16, "handle closed error"),
    "end": (0x17, "error"),
    "close": (0x18, "error"),
    "error": (0x1D, "condition description"),
    "accepted": (0x24, ""),
    "rejected": (0x25, "error"),
    "released": (0x26, ""),
    "modified": (0x27, "delivery_failed undeliverable_here annotations"),
    "source": (0x28, "address"),
    "target": (0x29, "address"),
    "sasl_mechanisms": (0x40, ""),
    "sasl_init": (0x41, "mechanism response"),
    "sasl_outcome": (0x44, "code"),
    "header": (0x70, "durable priority ttl first_acquirer delivery_count"),
    "properties": (0x73, "message_id user_id to subject reply_to correlation_id content_type content_encoding"
                   " absolute_expiry_time creation_time group_id group_sequence reply_to_group_id"),
}  # fmt: skip
SECTIONS = {"annotations": 0x72, "application": 0x74, "data": 0x75, "sequence": 0x76, "value": 0x77, "footer": 0x78}
NAMES = {code: name for name, (code, _) in COMPOSITES.items()} | {code: name for name, code in SECTIONS.items()}


def composite(kind, /, **fields):
    code, names = COMPOSITES[kind]
    return Described(ulong(code), [fields.get(name) for name in names.split()])


def section(kind, value):
    return Described(ulong(SECTIONS[kind]), value)


def fields_of(described):
    """Returns the fields of a composite as attributes, and its name as `kind`."""
    kind = NAMES[described.descriptor]
    names = COMPOSITES[kind][1].split()
    return SimpleNamespace(kind=kind, **dict.fromkeys(names) | dict(zip(names, described.value, strict=False)))


def encode(*values):
    data = Data()
    for value in values:
        data.put_object(value)
    return bytes(data.encode())


def decode(encoded):
    """Returns the first value, and the remaining bytes."""
    data = Data()
    size = data.decode(encoded)
    data.rewind()
    data.next()
    return owned(data.get_object()), encoded[size:]


def owned(value):
    """Copies binaries, which Proton returns as views of memory that it frees with the decoder."""
    match value:
        case memoryview():
            return bytes(value)
        case Described():
            return Described(value.descriptor, owned(value.value))
        case list():
            return [owned(item) for item in value]
        case dict():
            return {name: owned(item) for name, item in value.items()}
    return value


def sections_of(message):
    """Yields the name, the value and the encoding of each section."""
    while message:
        described, rest = decode(message)
        name = NAMES[described.descriptor]
        value = vars(fields_of(described)) if name in COMPOSITES else described.value
        yield name, value, message[: len(message) - len(rest)]
        message = rest
