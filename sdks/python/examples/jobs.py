"""Indexes a document once after several edits, and snoozes while the index is busy. Runs until Ctrl-C."""

import itertools

import dwell

checks = itertools.count()


def index_is_busy() -> bool:
    if busy := next(checks) == 0:
        print("the index is busy")
    return busy


with dwell.connect() as client:
    reindex = client.queue("reindex").declare()
    for draft in ("draft 1", "draft 2"):
        reindex.publish(draft, id="doc-7", delay="2s", on_conflict="replace", max_wait="1m")
    print("saved two drafts")

    @dwell.worker(reindex, concurrency=4)
    def index(job: dwell.Message) -> None:
        if index_is_busy():
            raise dwell.Snooze("2s")
        print("indexed", job.text())

    dwell.run(index, client=client)
