"""gRPC for a process that was forked after a call, where grpcio does not work: a helper process makes its calls.

The helper passes bytes on and decides nothing. Numbers, retries and leases stay with the client.
"""
