import pytest
from background import receive

import dwell

pytestmark = pytest.mark.usefixtures("dwell_test_server")


def test_search_and_bulk_operations_cover_all_queues(client: dwell.Client) -> None:
    jobs, mails = client.queue("jobs").declare(), client.queue("mails").declare()
    jobs.publish(b"x" * 300, id="42/a")
    jobs.publish(b"", id="43/a")
    mails.publish(b"short", id="42/b", delay="1h")
    steps: list[dwell.SearchResult] = []
    found = client.search(id_prefix="42/", limit=1, on_progress=steps.append)
    assert (len(found.messages), found.matched, found.counts["scheduled"], steps[-1]) == (1, 2, 1, found)
    assert mails.search().messages[0].body == b"short"
    [large] = jobs.search(id_prefix="42/").messages
    assert large.body_preview == b"x" * 256
    with pytest.raises(dwell.FailedPrecondition):
        _ = large.body
    with pytest.raises(dwell.InvalidArgument):
        client.queue("").search()
    with pytest.raises(dwell.InvalidArgument):
        client.queue("").recall_matching(id_prefix="42/")
    assert client.reschedule_matching(id_prefix="42/", delay="2h").mutated == 2
    assert client.recall_matching(id_prefix="42/").mutated == 2
    assert client.expire_matching(id_prefix="4").mutated == 1


def test_an_error_group_leads_to_attempts_and_a_retry(client: dwell.Client) -> None:
    dead = client.queue("dead").declare()
    jobs = client.queue("jobs").declare(dead_letter="dead")
    for order in "12":
        jobs.publish(b"", id=order)
        receive(jobs).reject(f"order {order} declined")
    [group] = client.error_groups().groups
    assert (group.queue, group.pattern, group.messages) == ("dead", "order * declined", 2)
    assert jobs.error_groups().groups == client.error_groups(state="failed").groups == ()
    first, last = dead.job_history(group.latest_handle).stages
    assert [event.error for event in first.events if event.kind == "failed"] == [group.latest.error]
    assert (last.state, last.last_failure) == ("ready", group.latest)
    assert client.retry_matching(error_group=group.latest.error_group).mutated == 2
    assert len(jobs.job_history(id="1").stages) == 3
