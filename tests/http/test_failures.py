"""Job histories and error groups, as users with limited permissions see them."""

from support.node import Node


def test_failures_in_queues_that_the_user_may_not_browse_are_withheld(tmp_path):
    with Node(tmp_path, users=True) as node:
        api = node.wait_until_ready().api
        route = {"mine": "secret", "secret": "visible", "visible": "dead"}
        api.put("/queues/dead", {})
        for name, target in route.items():
            api.put(f"/queues/{name}", {"dead_letter": {"routing_key": target}})
        api.publish("mine", id="job")
        for name in route:
            [message] = api.receive(name)
            api.post(f"/queues/{name}/nack", {"leases": [message["lease"]], "reject": True, "error": f"in {name}"})

        user = node.client(node.add_user(configure="visible", write="mine", read="mine|dead"))
        stages = user.get("/queues/dead/job-history", id="job")["stages"]
        seen = [(it["queue"], it["gap"], bool(it["events"])) for it in stages]
        assert seen == [
            ("mine", None, True),
            (None, "denied", False),
            ("visible", "denied", False),
            ("dead", None, True),
        ]
        errors = user.get("/errors")
        assert ([it["queue"] for it in errors["groups"]], errors["queues_skipped"]) == (["dead"], 1)


def test_the_cli_retries_a_group_of_dead_letters(tmp_path):
    with Node(tmp_path) as node:
        api = node.wait_until_ready().api
        api.put("/queues/dead", {})
        api.put("/queues/work", {"dead_letter": {"routing_key": "dead"}})
        api.publish("work")
        [message] = api.receive("work")
        api.post("/queues/work/nack", {"leases": [message["lease"]], "reject": True, "error": "boom"})
        [group] = api.get("/errors")["groups"]
        node.cli("retry", "dead", "--error-group", group["latest"]["error_group"])
        assert (api.counts("work"), api.counts("dead")) == ({"ready": 1}, {})
