"""The monitoring routes of RabbitMQ's management API."""

from concurrent.futures import ThreadPoolExecutor
from urllib.parse import quote

import amqp
import pytest

from support import eventually, unique
from support.management import COUNTS, fill
from support.node import Node

NOT_FOUND = {"error": "Object Not Found", "reason": "Not Found"}
ALARM_CHECKS = ["/health/checks/alarms", "/health/checks/local-alarms", "/aliveness-test/%2F"]
QUORUM_CHECKS = ["/health/checks/virtual-hosts", "/aliveness-test/%2F"]
NAMES = ["M3", "a.b/é", "m1", "m2"]


@pytest.fixture
def management(node):
    return node.client(prefix="/api")


@pytest.fixture
def channel(node):
    with amqp.Connection(node.address("amqp")) as connection:
        yield connection.channel()


@pytest.fixture(scope="module")
def vhost(node):
    """A virtual host with the queues in NAMES."""
    name = new_namespace(node)
    for queue in NAMES:
        node.api.put(f"/queues/{quote(queue, safe='')}", namespace=name)
    yield name
    node.api.delete(f"/namespaces/{name}")


def new_namespace(node):
    name = unique("vhost")
    node.api.put(f"/namespaces/{name}", {"replicas": 1})
    eventually(lambda: node.api.request("GET", f"/queues?namespace={name}").ok)
    return name


def names(items):
    return [item["name"] for item in items]


def test_messages_excludes_scheduled_messages(api, management, queue):
    found = management.get(f"/queues/%2F/{fill(api, queue)}")
    assert found.items() >= {"name": queue, "vhost": "/", "durable": True, "consumers": 0, **COUNTS}.items()
    assert found["arguments"] == {"x-queue-type": "classic"}
    assert found["message_stats"].items() >= {"publish": 8, "deliver_get": 1, "ack": 0}.items()


@pytest.mark.parametrize(
    "url", ["/queues/%2F/{}", "/queues/%2F?page=1&use_regex=true&pagination=false&name=%5E{}%24&page_size=100"]
)
def test_keda_gets_rates_from_its_first_request(api, management, queue, url):
    def rates():
        body = management.get(url.format(queue))
        [found] = body.get("items", [body])
        return [found["message_stats"][f"{kind}_details"]["rate"] for kind in ["publish", "deliver_get", "ack"]]

    assert rates() == [0, 0, 0]
    fill(api, queue)
    published, delivered, acknowledged = rates()
    assert published == pytest.approx(8 * delivered)
    assert delivered > acknowledged == 0


@pytest.mark.parametrize(
    ("pattern", "expected"),
    [("^m", ["M3", "m1", "m2"]), ("^m(?!1)", ["M3", "m2"]), (r"^\w{1,200}2$", ["m2"]), (".*é", ["a.b/é"]), ("z", [])],
)
def test_keda_selects_queues_by_regex(management, vhost, pattern, expected):
    page = management.get(f"/queues/{vhost}?page=1&use_regex=true&pagination=false&name={quote(pattern)}&page_size=100")
    assert names(page["items"]) == expected
    assert (page["page_count"], page["filtered_count"], page["total_count"]) == (bool(expected), len(expected), 4)


def test_the_startup_checks_of_nservicebus_pass(management, channel):
    assert management.get("/overview").items() >= {"rabbitmq_version": "3.13.0", "disable_stats": False}.items()
    assert {"name": "stream_queue", "state": "enabled"} in management.get("/feature-flags")
    name, arguments = unique("endpoint"), {"x-queue-type": "quorum"}
    channel.queue_declare(name, durable=True, auto_delete=False, arguments=arguments)
    found = management.get(f"/queues/%2F/{name}")
    assert (found["arguments"], found["effective_policy_definition"]) == (arguments, {})


def test_a_plain_name_is_a_substring_and_requires_a_page(management, vhost):
    for name in [".", "B/é"]:
        assert names(management.get(f"/queues/{vhost}", page=1, name=name)["items"]) == ["a.b/é"]
    assert names(management.get(f"/queues/{vhost}", name="m1")) == NAMES


def test_pages(management, vhost):
    page = management.get(f"/queues/{vhost}", page=2, page_size=3, pagination=True)
    assert names(page.pop("items")) == NAMES[3:]
    assert page == {"page": 2, "page_count": 2, "page_size": 3, "item_count": 1, "filtered_count": 4, "total_count": 4}


@pytest.mark.parametrize(
    ("query", "reason"),
    [
        ({"page": 2}, "page_out_of_range"),
        ({"page": 2**64 - 1}, "page_out_of_range"),
        ({"page": 0}, "at least 1"),
        ({"page": "first"}, "`page` is invalid"),
        ({"page_size": 0}, "between 1 and 500"),
        ({"page_size": 501}, "between 1 and 500"),
        ({"name": "("}, "invalid `name`"),
        ({"name": "a" * 1025}, "at most 1024 bytes"),
        ({"name": "a{3000}"}, "too complex"),
        ({"name": "(?!a)" * 21}, "too complex"),
        ({"name": r"(a)\g<1>"}, "too complex"),
    ],
)
def test_invalid_queries(management, vhost, query, reason):
    error = management.get(f"/queues/{vhost}", status=400, **{"page": 1, "use_regex": "true", **query})
    assert error["error"] == "bad_request"
    assert reason in error["reason"]


def test_long_lists_are_streamed(own_node):
    management, expected = own_node.client(prefix="/api"), [f"q{index:03}" for index in range(502)]
    with ThreadPoolExecutor(8) as pool:
        for start, end in [(0, 500), (500, 502)]:
            list(pool.map(lambda name: own_node.client().put(f"/queues/{name}"), expected[start:end]))
            response = management.request("GET", "/queues")
            assert response.headers["Transfer-Encoding"] == "chunked"
            assert names(response.json()) == expected[:end]
    assert names(management.get("/queues", page=2, page_size=500, name="q")["items"]) == expected[500:]


def test_virtual_hosts_map_to_namespaces(management, vhost, queue):
    assert {"/", vhost} <= set(names(management.get("/vhosts")))
    assert management.get("/vhosts/default")["name"] == "/"
    assert management.get(f"/queues/%2F{vhost}/a.b%2Fé")["vhost"] == vhost
    for path in ["/queues", "/queues/"]:
        assert {("/", queue), (vhost, "m1")} <= {(item["vhost"], item["name"]) for item in management.get(path)}
    for path in [f"/queues/{vhost}/m", f"/queues/{vhost}/{queue}", "/queues/missing", "/vhosts/a%20b"]:
        assert management.get(path, status=404) == NOT_FOUND


@pytest.mark.parametrize(
    ("flags", "arguments"),
    [
        ({"auto_delete": True}, {"x-expires": 600000, "x-max-priority": 255}),
        ({"exclusive": True}, {}),
        ({}, {"x-message-ttl": 0, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "42"}),
        ({}, {"x-max-length": 5, "x-overflow": "reject-publish", "x-single-active-consumer": True}),
        ({}, {"x-dwell-rate-limit": "10/s", "x-dwell-concurrency": 2}),
        ({}, {"x-delayed-retry-type": "all", "x-delayed-retry-min": 1000, "x-delayed-retry-max": 5000}),
        ({"durable": True}, {"x-queue-type": "quorum"}),
        ({"durable": True}, {"x-queue-type": "quorum", "x-delivery-limit": -1}),
    ],
)
def test_declarations_read_back(management, channel, flags, arguments):
    name, flags = unique("queue"), {"durable": False, "auto_delete": False, "exclusive": False, **flags}
    channel.queue_declare(name, arguments=arguments, **flags)
    channel.basic_consume(name)
    found, kind = management.get(f"/queues/%2F/{name}"), arguments.get("x-queue-type", "classic")
    assert found["arguments"] == {"x-queue-type": kind, **arguments}
    assert found.items() >= {"type": kind, "consumers": 1, **flags}.items()


@pytest.mark.parametrize("permission", ["read", "write"])
def test_a_limited_user_learns_nothing_of_other_queues(secure_node, permission):
    own, other = (fill(secure_node.api, secure_node.api.new_queue()) for _ in range(2))
    hidden, user = new_namespace(secure_node), secure_node.add_user(**{permission: own})
    management = secure_node.client(user, "/api")

    assert management.get("/whoami") == {"name": user[0], "tags": []}
    assert management.get(f"/queues/%2F/{own}").items() >= COUNTS.items()
    assert names(management.get("/queues")) == [own]
    page = management.get("/queues/%2F", page=1, name=other)
    assert (page["items"], page["filtered_count"], page["total_count"]) == ([], 0, 1)
    assert management.get("/vhosts") == [{"name": "/", **COUNTS}]
    overview = management.get("/overview")
    assert (overview["queue_totals"], overview["object_totals"]) == (COUNTS, {"queues": 1, "consumers": 0})
    for route, name in [("queues/%2F", other), ("queues", hidden), ("vhosts", hidden), ("aliveness-test", hidden)]:
        secure_node.client(secure_node.admin, "/api").get(f"/{route}/{name}")
        assert management.get(f"/{route}/{name}", status=404) == NOT_FOUND
        assert management.get(f"/{route}/missing", status=404) == NOT_FOUND
    secure_node.api.delete(f"/namespaces/{hidden}")


def test_authentication_is_required(secure_node):
    assert secure_node.client(secure_node.admin, "/api").get("/whoami") == {"name": "admin", "tags": ["administrator"]}
    for path in ["/queues", "/queues/%2F/q", "/overview", "/vhosts", "/whoami", *ALARM_CHECKS, *QUORUM_CHECKS]:
        response = secure_node.client(prefix="/api").request("GET", path)
        assert (response.status_code, response.json()["error"]) == (401, "not_authorized")
        assert response.headers["Content-Type"] == "application/json"
        assert response.headers["WWW-Authenticate"].startswith("Basic")


def test_health_checks_fail_at_a_watermark(tmp_path):
    with Node(tmp_path, disk_free_watermark_bytes=2**50) as node:
        management = node.wait_until_ready().client(prefix="/api")
        eventually(lambda: not management.request("GET", "/health/checks/local-alarms").ok)
        for path in ALARM_CHECKS:
            failure = management.get(path, status=503)
            assert (failure["status"], failure["alarms"][0]["node"]) == ("failed", "1")


def test_health_checks_fail_without_a_quorum(cluster):
    management = cluster[1].client(prefix="/api")
    for path in ALARM_CHECKS + QUORUM_CHECKS:
        eventually(lambda path=path: management.request("GET", path).json() == {"status": "ok"})
    cluster[2].kill()
    cluster[3].kill()
    for path in QUORUM_CHECKS:
        eventually(lambda path=path: management.request("GET", path).json()["status"] == "failed")
    assert management.get("/health/checks/local-alarms") == {"status": "ok"}


@pytest.mark.parametrize(
    ("method", "path"),
    [
        *(("GET", path) for path in ["", "/", "/nodes", "/v10", "/queues/detailed", "/queues/%2F/q/bindings"]),
        ("PUT", "/queues/%2F/q"),
        ("DELETE", "/vhosts/%2F"),
        ("POST", "/exchanges/%2F//publish"),
    ],
)
def test_other_routes_are_not_supported(management, method, path):
    error = management.call(method, path, status=400)
    assert error["error"] == "not_supported"
    assert error["reason"].startswith(f"{method} /api{path} is not supported")
    assert "use /api/v1" in error["reason"]


def test_v1_keeps_problem_details(api):
    for path in ["", "/", "//", "/missing", "/queues/", "/queues/q/missing"]:
        api.fails(404, "not_found", "GET", path)
    api.fails(405, "method_not_allowed", "DELETE", "/queues")
