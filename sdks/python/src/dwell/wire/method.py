"""The description of a gRPC method. `dwell.v1.methods` has one for each method of the API."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Generic, TypeVar

from google.protobuf.message import Message

Request = TypeVar("Request", bound=Message)
Response = TypeVar("Response", bound=Message)


@dataclass(frozen=True)
class Method(Generic[Request, Response]):
    """The path, request type and response type of a gRPC method."""

    path: str
    request: type[Request]
    response: type[Response]
