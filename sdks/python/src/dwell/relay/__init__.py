"""Relays gRPC calls through a helper process.

The relay is needed because grpcio does not work in a forked child process if the parent has already used it.

The helper only forwards bytes. The client still handles sequence numbers, retries and leases.
"""
