"""Encodes the messages of a scenario, and describes delivered ones for comparison."""

from hashlib import sha256
from random import Random
from urllib.parse import quote

from proton import Described, symbol

from amqp1.codec import composite, encode, section, sections_of

SHOWN_MAX = 80


def address_of(path):
    """Returns the address for a list of segments. Anything else is used as it is."""
    return "".join(f"/{quote(segment, safe='')}" for segment in path) if isinstance(path, list) else path


def symbolic(annotations):
    return {symbol(name): value for name, value in annotations.items()}


def body_sections(kind, size):
    text = Random(size).randbytes(size).hex()[:size]
    match kind:
        case "data":
            return [section("data", Random(size).randbytes(size))]
        case "data sections":
            return [section("data", text.encode()), section("data", b"\0end")]
        case "sequence":
            return [section("sequence", [text, 1]), section("sequence", [])]
    values = {"string": text + "é", "binary": text.encode(), "map": {"text": text, symbol("list"): [1.5]}, "null": None}
    return [section("value", values[kind])]


def converted_body(operation):
    """Returns the body that Dwell gives to other protocols, as `describe_091` shows it, if it has no data section."""
    sections = body_sections(*operation["body"])
    match operation["body"][0]:
        case "string":
            return abridged(sections[0].value.encode())
        case "binary" | "null":
            return abridged(sections[0].value or b"")
    return abridged(encode(*sections))


def headers_of(operation):
    return {"label": operation["label"]} | operation.get("headers", {})


def encode_message(operation):
    properties = dict(operation.get("properties", {}))
    if operation.get("anonymous"):
        properties["to"] = address_of(operation["address"])
    sections = []
    if "header" in operation:
        sections.append(composite("header", **operation["header"]))
    if "annotations" in operation:
        sections.append(section("annotations", symbolic(operation["annotations"])))
    if properties:
        sections.append(composite("properties", **properties))
    sections.append(section("application", headers_of(operation)))
    sections += body_sections(*operation["body"])
    if "footer" in operation:
        sections.append(section("footer", symbolic(operation["footer"])))
    return encode(*sections)


def describe(message, published):
    """Returns the fields of a delivery. `published` holds the AMQP 1.0 messages that the scenario has sent."""
    fields, bare, body = {}, b"", []
    for name, value, encoded in sections_of(message):
        if name not in ("header", "annotations"):
            bare += encoded
        if name in ("data", "sequence", "value"):
            body.append((name, abridged(value)))
        else:
            fields |= {f"{name}.{key}": item for key, item in value.items() if key != "kind"}
    # A broker may omit a field that has its default value.
    defaults = {"durable": False, "priority": 4, "first_acquirer": False, "delivery_count": 0}
    for name, default in defaults.items():
        value = fields.get(f"header.{name}")
        fields[f"header.{name}"] = default if value is None else type(default)(value)
    fields["body"] = body
    fields["unchanged"] = any(original.endswith(bare) for original in published)
    return {name: comparable(value) for name, value in fields.items() if value is not None}


def describe_091(method):
    fields = {f"basic.{name}": value for name, value in vars(method.properties).items() if name != "headers"}
    fields |= {f"headers.{name}": value for name, value in (method.properties.headers or {}).items()}
    fields |= {name: getattr(method, name) for name in ("exchange", "routing_key", "redelivered")}
    fields["body"] = abridged(method.body.encode("latin-1"))
    return {name: comparable(value) for name, value in fields.items() if value is not None}


def label_of(fields):
    """Returns the name that the generator gave to a delivered message."""
    return fields.get("application.label") or fields.get("headers.label", "unlabeled")


def origin_of(fields, queue):
    """Returns the queue to which a message was first routed."""
    return fields.get("annotations.x-first-death-queue") or fields.get("headers.x-first-death-queue", queue)


def abridged(value):
    text = repr(value)
    return value if len(text) <= SHOWN_MAX else f"{text[:24]}... {sha256(text.encode()).hexdigest()[:12]}"


def comparable(value):
    """Sorts maps, and replaces the times of deaths with their types, since each broker reads the clock itself."""
    match value:
        case dict():
            times = {name: type(value[name]).__name__ for name in value if name in ("time", "first-time", "last-time")}
            return {name: comparable(item) for name, item in sorted((value | times).items())}
        case list():
            return [comparable(item) for item in value]
        case Described():
            return Described(value.descriptor, comparable(value.value))
    if hasattr(value, "elements"):
        return ("array", value.type, comparable(list(value.elements)))
    return value
