"""Runs the server that DWELL_BINARY names."""

import json
import os
import socket
import subprocess

import requests
import trustme

from support import TIMEOUT, eventually, unique
from support.api import Api

ADMIN = ("admin", "the-admin-password")
LISTENERS = ["client", "peer", "http", "amqp", "api"]
TOML_SEPARATORS = (", ", " = ")


def reserve_port():
    """Returns a socket whose port the server can listen on, but which the kernel assigns to no one else."""
    reservation = socket.socket()
    reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reservation.bind(("127.0.0.1", 0))
    return reservation


class Node:
    """A server process, which runs inside a `with` block. `settings` are the keys of the configuration file."""

    def __init__(self, directory, *, tls=False, users=False, log_level="info", **settings):
        directory.mkdir(exist_ok=True)
        self.directory = directory
        self.log_level = log_level
        self.reservations = {name: reserve_port() for name in LISTENERS}
        self.arguments = []
        self.ca_file = None
        self.admin = None
        self.settings = {f"{name}_address": self.address(name) for name in LISTENERS}
        self.settings |= {"data_dir": str(directory / "data"), "disk_free_watermark_bytes": 0, **settings}
        if tls:
            self._enable_tls()
        if users:
            self._enable_users()
        self.url = f"{'https' if tls else 'http'}://{self.address('api')}"
        self.api = self.client(self.admin)
        self.monitoring = Api(f"http://{self.address('http')}")

    def _write(self, name, content):
        (self.directory / name).write_bytes(content)
        return str(self.directory / name)

    def _enable_tls(self):
        authority = trustme.CA()
        issued = authority.issue_cert("localhost", "127.0.0.1")
        self.ca_file = self._write("ca.crt", authority.cert_pem.bytes())
        self.settings["client_tls_certificate_file"] = self._write("tls.crt", issued.cert_chain_pems[0].bytes())
        self.settings["client_tls_key_file"] = self._write("tls.key", issued.private_key_pem.bytes())

    def _enable_users(self):
        self.admin = ADMIN
        self.settings |= {"authentication": True, "initial_password_file": self._write("password", ADMIN[1].encode())}

    def port(self, listener):
        return self.reservations[listener].getsockname()[1]

    def address(self, listener):
        return f"127.0.0.1:{self.port(listener)}"

    def client(self, auth=None, prefix="/api/v1"):
        """Returns a new client. `auth` is a user name and a password."""
        return Api(self.url + prefix, auth, self.ca_file)

    def __enter__(self):
        lines = [f"{key} = {json.dumps(value, separators=TOML_SEPARATORS)}\n" for key, value in self.settings.items()]
        config = self._write("dwell.toml", "".join(lines).encode())
        command = [os.environ["DWELL_BINARY"], "server", "--config", config, *self.arguments]
        with open(self.directory / "log", "ab") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log, env={"RUST_LOG": self.log_level})
        return self

    def __exit__(self, *_):
        self.kill()
        for reservation in self.reservations.values():
            reservation.close()
        assert "panicked" not in self.log()

    def kill(self):
        self.process.kill()
        self.process.wait()

    def restart(self):
        self.kill()
        self.__enter__()

    def wait_until_ready(self):
        eventually(self._is_ready)
        return self

    def _is_ready(self):
        assert self.process.poll() is None, self.log()
        try:
            if not self.monitoring.request("GET", "/readyz").ok:
                return False
            return not self.settings.get("api_enabled", True) or self.api.request("GET", "/queues").ok
        except requests.ConnectionError:
            return False

    def log(self):
        return (self.directory / "log").read_text()

    def metric(self, sample):
        """Returns the value of a sample such as `name{label="value"}`, or 0 if it is absent."""
        lines = self.monitoring.request("GET", "/metrics").text.splitlines()
        return sum(float(line.split()[-1]) for line in lines if line.startswith(f"{sample} "))

    def cli(self, *arguments, stdin="", auth=None):
        """Runs a `dwell` command as the administrator, or with the name and password in `auth`. Returns its output."""
        env = {"DWELL_SERVER": self.address("client")}
        if self.ca_file:
            env["DWELL_TLS_CA"] = self.ca_file
        if auth := auth or self.admin:
            env["DWELL_USER"], env["DWELL_PASSWORD"] = auth
        command = [os.environ["DWELL_BINARY"], "--timeout", f"{TIMEOUT}s", *arguments]
        result = subprocess.run(command, input=stdin, env=env, capture_output=True, text=True)
        assert result.returncode == 0, result.stderr
        return result.stdout

    def add_user(self, **patterns):
        """Adds a user with patterns for `configure`, `write`, `read` and `recall`. Returns the name and password."""
        name, password = unique("user"), unique("password")
        self.cli("user", "add", name, *(f"--{key}={value}" for key, value in patterns.items()), stdin=password)
        return name, password
