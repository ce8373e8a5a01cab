"""An in-memory broker for tests. This package is internal; use `dwell.testing.FakeServer`."""
