"""Runs a worker pool that retries failed jobs with backoff and dead-letters invalid ones.

Start several copies and kill one: the others take over its jobs.
"""

import dwell


@dwell.worker("jobs", concurrency=4)
def handle(message: dwell.Message) -> None:
    job = message.json()
    if "to" not in job:
        raise dwell.Reject("missing recipient")
    if job["to"] == "ben" and message.attempt < 3:
        raise ConnectionError("ben's server is down")
    print(f"sent to {job['to']} on attempt {message.attempt}", flush=True)


with dwell.connect() as client:
    dead = client.queue("dead-jobs").declare()
    jobs = client.queue("jobs").declare(attempts_max=5, backoff=dwell.exponential("100ms", cap="1m"), dead_letter=dead)
    jobs.publish_all([{"to": "ada"}, {"to": "ben"}, {}])
    dwell.run(handle, client=client)
    print(*(letter.deaths[0].error for letter in dead.browse()))
