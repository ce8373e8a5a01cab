"""A client that checks the status and the format of each response."""

from functools import partialmethod

import requests

from support import TIMEOUT, unique


class Api:
    """A client for the routes below `url`. It keeps cookies."""

    def __init__(self, url, auth=None, ca_file=None):
        self.url = url
        self.session = requests.Session()
        # Proxies and CA bundles in the environment must not apply to local nodes.
        self.session.trust_env = False
        self.session.auth = auth
        self.session.verify = ca_file or True

    def request(self, method, path, json=None, **options):
        """Returns the response, whatever its status."""
        return self.session.request(method, self.url + path, json=json, timeout=TIMEOUT, **options)

    def call(self, method, path, json=None, *, status=None, headers=None, **query):
        """Returns the body of a successful response."""
        response = self.request(method, path, json, headers=headers, params=query)
        assert response.status_code in ([status] if status else [200, 201, 204]), response.text
        return response.json() if response.content else None

    get = partialmethod(call, "GET")
    put = partialmethod(call, "PUT")
    post = partialmethod(call, "POST")
    patch = partialmethod(call, "PATCH")
    delete = partialmethod(call, "DELETE")

    def fails(self, status, code, method, path, json=None, **options):
        """Checks that a request fails with the given problem, and returns its `detail`."""
        response = self.request(method, path, json, **options)
        assert response.status_code == status, f"{method} {path}: {response.text}"
        assert response.headers["Content-Type"] == "application/problem+json"
        problem = response.json()
        detail = problem.pop("detail")
        for key in ["reason", "metadata", "field_violations"]:
            problem.pop(key, None)
        assert problem == {"type": "about:blank", "title": response.reason, "status": status, "code": code}
        return detail

    def pages(self, path, **query):
        """Returns all pages of a list."""
        pages = [self.get(path, **query)]
        while token := pages[-1]["next_page_token"]:
            pages.append(self.get(path, page_token=token, **query))
        return pages

    def items(self, path, **query):
        """Returns the items on all pages of a list."""
        return [item for page in self.pages(path, **query) for item in page[path.rpartition("/")[2]]]

    def new_queue(self, **settings):
        """Creates a queue, and returns its name."""
        name = unique("queue")
        self.put(f"/queues/{name}", settings, status=201)
        return name

    def publish(self, queue, **message):
        """Publishes a message, and returns its sequence number."""
        return self.post(f"/queues/{queue}/messages", message, status=201)["copies"][0]["sequence"]

    def publish_all(self, queue, messages):
        self.post("/messages", {"messages": [{"queue": queue, **message} for message in messages]})

    def receive(self, queue, **options):
        return self.post(f"/queues/{queue}/receive", options)["messages"]

    def counts(self, queue):
        """Returns the number of messages in each state that has any."""
        counts = self.get(f"/queues/{queue}")["counts"]
        return {state: count for state, count in counts.items() if count and state != "bytes"}

    def operations(self):
        """Returns the method and path template of each operation in the OpenAPI document."""
        paths = self.get("/openapi.json")["paths"]
        return [(method.upper(), path.removeprefix("/api/v1")) for path in paths for method in paths[path]]
