"""The transport layer: connections, failover and idempotent retries. Not part of the public API."""
