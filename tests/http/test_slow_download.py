"""A slow download costs a message neither its lease nor an attempt."""

import json
import socket
import time
from contextlib import closing
from http.client import HTTPConnection

import pytest

from support import TIMEOUT, eventually

CHUNK_BYTES = 128 * 1024
CHUNKS_PER_SECOND = 5
LEASE_SECONDS = 4


@pytest.fixture
def download(node, api, queue):
    """The unread response to a receive request, which holds 8 MiB."""
    api.publish(queue, body="x" * 64 * CHUNK_BYTES)
    with closing(HTTPConnection("127.0.0.1", node.port("api"), TIMEOUT)) as connection:
        connection.connect()
        connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, CHUNK_BYTES)
        body = json.dumps({"lease_timeout": f"{LEASE_SECONDS}s"})
        headers = {"Content-Type": "application/json", "Connection": "close"}
        connection.request("POST", f"/api/v1/queues/{queue}/receive", body, headers)
        with connection.getresponse() as response:
            yield response


def read_slowly(response, seconds):
    data = b""
    for _ in range(seconds * CHUNKS_PER_SECOND):
        time.sleep(1 / CHUNKS_PER_SECOND)
        data += response.read(CHUNK_BYTES)
    return data


def test_a_lease_outlasts_the_download(api, queue, download):
    [message] = json.loads(read_slowly(download, LEASE_SECONDS + 1) + download.read())["messages"]
    assert api.post(f"/queues/{queue}/ack", {"leases": [message["lease"]]}) == {"lost": []}


def test_an_interrupted_download_uses_no_attempt(api, queue, download):
    read_slowly(download, 2)
    download.close()
    eventually(lambda: api.counts(queue) == {"ready": 1})
    assert api.receive(queue)[0]["attempt"] == 1
