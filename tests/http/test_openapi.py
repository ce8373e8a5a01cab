"""Generates requests from the OpenAPI document: no input may cause a 5xx status or an undocumented response.

FUZZ_EXAMPLES sets the number of examples per operation, and FUZZ_SEED selects other examples. Each is sent as
generated, and again as a variation of a valid request for an existing resource.
"""

import os
from datetime import UTC, datetime, timedelta
from pathlib import Path

import hypothesis
import pytest
import schemathesis
from hypothesis import strategies as st
from schemathesis import GenerationMode
from schemathesis.checks import not_a_server_error
from schemathesis.specs.openapi.checks import content_type_conformance, response_schema_conformance

from support import TIMEOUT
from support.node import Node

EXAMPLES = int(os.environ.get("FUZZ_EXAMPLES", "20"))
SEED = int(os.environ.get("FUZZ_SEED", "1"))
SCHEMA = schemathesis.openapi.from_path(Path(__file__).parents[2] / "docs/reference/openapi.json")
OPERATIONS = [result.ok() for result in SCHEMA.get_all_operations()]
CHECKS = [not_a_server_error, content_type_conformance, response_schema_conformance]

NAME = "known"
DESTINATION = "destination"
TIMES = [(datetime.now(UTC) + timedelta(days=days)).isoformat() for days in [1, -1, 3649, -3649]]
DURATIONS = ["1h", "0s", "1ms", "100ms", "3650d", "9223372036854775807ms"]
# Random strings are almost never existing names, durations, or times within the accepted range.
PLAUSIBLE = {
    **dict.fromkeys(["queue", "exchange", "to_exchange", "id", "calendar"], (NAME,)),
    "to_queue": [DESTINATION, NAME],
    **dict.fromkeys(["due_at", "expires_at", "due_from", "due_before", "from", "anchor", "start_at", "end_at"], TIMES),
    **dict.fromkeys(["delay", "ttl", "max_wait", "span", "within", "every", "jitter", "misfire_after"], DURATIONS),
    **dict.fromkeys(["lease_timeout", "work_timeout", "default_delay", "message_ttl", "idle_ttl", "aging"], DURATIONS),
    **dict.fromkeys(["dedupe_window", "stalled_after", "base", "cap", "interval", "retention"], DURATIONS),
    "working_time": DURATIONS,
    "time_zone": ["Europe/Vienna"],
}
SCHEDULE = {"cron": "0 9 * * *", "message": {"queue": NAME}}
CALENDAR = {"weekly": [{"days": ["monday"], "start": "09:00", "end": "17:00"}]}
# A valid body for each operation that rejects an empty one.
BODIES = {
    **{name: {"leases": ["1-1"]} for name in ["ack", "nack", "extend"]},
    **{name: {"id": NAME} for name in ["recall", "expire", "retry"]},
    **{name: {"all": True} for name in ["bulk_recall", "bulk_retry"]},
    "bulk_move": {"all": True, "to_queue": DESTINATION},
    "move_across_queues": {"handles": [{"queue": NAME, "sequence": 1}], "to_queue": DESTINATION},
    **{name: {"queue": NAME} for name in ["bind", "unbind"]},
    **dict.fromkeys(["declare_schedule", "preview_schedule"], SCHEDULE),
    **dict.fromkeys(["declare_calendar", "preview_calendar_definition"], CALENDAR),
    "reschedule": {"id": NAME, "delay": "1h"},
    "bulk_reschedule": {"all": True, "delay": "1h"},
    **{f"{name}_across_queues": {"filter": {"id": NAME}} for name in ["recall", "retry"]},
    "reschedule_across_queues": {"filter": {"id": NAME}, "delay": "1h"},
    "publish_batch": {"messages": [{"queue": NAME}]},
    "update_queue": {"paused": False},
    "declare_exchange": {"kind": "fanout"},
    "log_in": {"token": "unused"},
    "finish_sso": {"secret": "unused", "query": "code=unused"},
}
# The node has no identity provider, so it refuses these. The console's tests run them against one.
SINGLE_SIGN_ON = {"start_sso", "finish_sso"}
QUERIES = {"get_history": {"id": NAME}, "get_job_history": {"id": NAME}, "declare_schedule": {"version": "1"}}


@pytest.fixture(scope="module")
def target(tmp_path_factory):
    with Node(tmp_path_factory.mktemp("fuzz")) as node:
        yield node.wait_until_ready()


@pytest.fixture
def existing(target, operation):
    """Creates one resource of each kind, and returns the path parameters that select them."""
    api = target.api
    for kind, body in [("queues", {}), ("exchanges", {"kind": "fanout"}), ("schedules", SCHEDULE)]:
        api.request("DELETE", f"/{kind}/{NAME}")
        api.put(f"/{kind}/{NAME}", body)
    api.request("DELETE", f"/calendars/{NAME}")
    api.put(f"/calendars/{NAME}", CALENDAR)
    api.put(f"/queues/{DESTINATION}", {})
    if "{namespace}" in operation.path:
        api.put(f"/namespaces/{NAME}")
    api.post(f"/exchanges/{NAME}/bindings", {"queue": NAME})
    api.post(f"/schedules/{NAME}/trigger")
    origin = api.new_queue(dead_letter={"routing_key": NAME})
    api.post(f"/queues/{origin}/expire", {"sequences": [api.publish(origin)]})
    values = dict.fromkeys(["queue", "exchange", "schedule", "calendar", "namespace"], NAME)
    values["sequence"] = api.publish(NAME, id=NAME, body="text", delay="1h")
    return {name: value for name, value in values.items() if f"{{{name}}}" in operation.path}


def plausible(value, random, name=None):
    """Replaces the strings in a generated value with ones that can pass validation."""
    if isinstance(value, dict):
        return {key: plausible(item, random, key) for key, item in value.items()}
    if isinstance(value, list):
        return [plausible(item, random, name) for item in value]
    return random.choice(PLAUSIBLE[name]) if isinstance(value, str) and name in PLAUSIBLE else value


def blend(valid, generated, random):
    """Adds up to two generated fields to a valid object. With more, one of them would nearly always be rejected."""
    fields = [field for field in generated.items() if field[0] != "namespace"]
    return valid | plausible(dict(random.sample(fields, min(len(fields), random.randint(1, 2)))), random)


def send(node, case):
    """Checks the response to a request, and returns its status."""
    if isinstance(case.body, dict) and isinstance(case.body.get("wait"), str):
        case.body["wait"] = "1ms"
    response = case.call_and_validate(base_url=node.url, session=node.api.session, checks=CHECKS, timeout=TIMEOUT)
    # Namespaces and schedules would keep using resources for the rest of the run.
    if case.method.upper() == "PUT" and response.status_code == 201:
        node.api.session.delete(response.request.url.partition("?")[0], timeout=TIMEOUT).raise_for_status()
    return response.status_code


@pytest.mark.parametrize("operation", OPERATIONS, ids=lambda operation: operation.label)
def test_responses_conform_to_the_document(target, operation, existing):
    definition = operation.definition.raw
    body, query = BODIES.get(definition["operationId"], {}), QUERIES.get(definition["operationId"], {})
    content = {"body": body, "media_type": "application/json"} if "requestBody" in definition else {}
    status = send(target, operation.Case(path_parameters=existing, query=query, **content))
    assert status in ([409] if definition["operationId"] in SINGLE_SIGN_ON else range(200, 300))

    @hypothesis.seed(SEED)
    @hypothesis.settings(
        max_examples=EXAMPLES, database=None, deadline=None, suppress_health_check=list(hypothesis.HealthCheck)
    )
    @hypothesis.given(
        st.one_of([operation.as_strategy(generation_mode=mode) for mode in GenerationMode]),
        st.randoms(use_true_random=True),
    )
    def check(case, random):
        send(target, case)
        case.path_parameters, case.headers = existing, {}
        case.query = blend(query, case.query or {}, random)
        if isinstance(case.body, dict):
            case.body = blend(body, case.body, random)
        send(target, case)

    check()
