"""The description of a gRPC method. `dwell.v1.methods` has one for each method of the API."""

from dataclasses import dataclass

from google.protobuf.message import Message


@dataclass(frozen=True)
class Method[Request: Message, Response: Message]:
    """The path, request type and response type of a gRPC method."""

    path: str
    request: type[Request]
    response: type[Response]
