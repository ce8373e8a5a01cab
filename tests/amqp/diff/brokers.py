"""Starts temporary brokers on free loopback ports."""

import os
import signal
import socket
import subprocess
import tempfile
import time
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

START_TIMEOUT_S = 180


def free_ports(count):
    with ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


def data_directory():
    """Returns a temporary directory. Unless TMPDIR is set, prefers memory, because slow syncs cause unconfirmed differences."""
    with suppress(OSError):
        memory = os.statvfs("/dev/shm")
        if "TMPDIR" not in os.environ and memory.f_bavail * memory.f_frsize > 4 << 30:
            return tempfile.TemporaryDirectory(prefix="amqp-diff-", dir="/dev/shm")
    return tempfile.TemporaryDirectory(prefix="amqp-diff-")


@contextmanager
def server(command, port, directory, environment=None):
    """Runs a command for the duration of the context, which begins once the port accepts connections."""
    log = Path(directory, f"{port}.log")
    with log.open("w") as output:
        process = subprocess.Popen(
            command, env=environment, stdin=subprocess.DEVNULL, stdout=output, stderr=output, start_new_session=True
        )
    try:
        deadline = time.monotonic() + START_TIMEOUT_S
        while True:
            with suppress(OSError), socket.create_connection(("127.0.0.1", port)):
                break
            if process.poll() is not None or time.monotonic() > deadline:
                raise SystemExit(f"{command[0]} did not start listening on port {port}")
            time.sleep(0.1)
        yield f"amqp://guest:guest@127.0.0.1:{port}/%2F"
    finally:
        if process.poll() is not None:
            print(f"{command[0]} exited with status {process.returncode}:\n{log.read_text()[-4000:]}")
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


@contextmanager
def dwell(binary):
    ports = dict(zip(["amqp", "api", "client", "http", "peer"], free_ports(5), strict=True))
    addresses = [f"--{name}-address=127.0.0.1:{port}" for name, port in ports.items()]
    with (
        data_directory() as directory,
        server([binary, "server", f"--data-dir={directory}/data", *addresses], ports["amqp"], directory) as url,
    ):
        yield url


@contextmanager
def rabbitmq(prefix):
    prefix = Path(prefix).resolve()
    amqp, distribution, epmd = free_ports(3)
    with data_directory() as directory:
        Path(directory, "rabbitmq.conf").write_text(f"listeners.tcp.1 = 127.0.0.1:{amqp}\nlog.console.level = error\n")
        environment = {
            "PATH": f"{prefix}/bin:{os.environ['PATH']}",
            "HOME": directory,
            "LANG": "C.UTF-8",
            "ERL_EPMD_ADDRESS": "127.0.0.1",
            "ERL_EPMD_PORT": str(epmd),
            "RABBITMQ_CONFIG_FILE": f"{directory}/rabbitmq.conf",
            "RABBITMQ_DIST_PORT": str(distribution),
            "RABBITMQ_ENABLED_PLUGINS_FILE": f"{directory}/plugins",
            "RABBITMQ_LOG_BASE": directory,
            "RABBITMQ_LOGS": "-",
            "RABBITMQ_MNESIA_BASE": f"{directory}/data",
            "RABBITMQ_NODENAME": "amqp-diff@localhost",
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": "-kernel inet_dist_use_interface {127,0,0,1}",
        }
        # Erlang would otherwise start its port mapper as a daemon, which outlives the test.
        with (
            server(["epmd"], epmd, directory, environment),
            server([prefix / "lib/rabbitmq/sbin/rabbitmq-server"], amqp, directory, environment) as url,
        ):
            yield url
