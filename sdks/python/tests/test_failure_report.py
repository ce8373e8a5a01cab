import pytest

import dwell
from dwell.wire.failure_report import with_report
from dwell.wire.settlement import Settlement


def report(error: Exception) -> Settlement:
    """Returns the report for `error`, raised while an `OSError` is handled."""
    try:
        try:
            raise OSError("refused")
        finally:
            raise error
    except Exception as raised:
        return with_report(Settlement(), raised, "é" * 200)


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        (ValueError("no mail"), "ValueError: no mail; caused by OSError: refused"),
        (ValueError("\udcff"), "ValueError: \\udcff; caused by OSError: refused"),
        (dwell.Reject("no mail"), "no mail; caused by OSError: refused"),
        (dwell.Reject(KeyError("to")), "KeyError: 'to'"),
        (dwell.Retry(), "OSError: refused"),
    ],
)
def test_error_includes_its_causes(error: Exception, expected: str) -> None:
    assert report(error).error == expected


def test_suppressed_cause_is_omitted_and_a_circular_one_ends() -> None:
    error = ValueError()
    error.__cause__ = None
    assert report(error).error == "ValueError"
    error.__cause__ = error
    assert report(error).error.startswith("ValueError; caused by ValueError")


def test_long_stack_trace_keeps_both_ends() -> None:
    found = report(ValueError("€" * 5000 + "end"))
    assert len(found.stack_trace.encode()) <= 8192
    assert "OSError: refused" in found.stack_trace
    assert found.stack_trace.endswith("€end\n")
    assert found.worker == "é" * 127
