"""Connections for the scripts that run in client pods. They use TLS and a password if the release has a CA."""

import os
import ssl

import dwell
import pika

HOST, USER, PASSWORD = (os.environ[name] for name in ("HOST", "USER", "PASSWORD"))
CA = "/tls/ca.crt"


def connect_sdk(namespace="default", port=7600):
    login = {"tls_ca": CA, "user": USER, "password": PASSWORD} if os.path.exists(CA) else {}
    return dwell.connect(f"{HOST}:{port}", namespace=namespace, **login)


def connect_pika(tls_port=5671):
    options = {"port": 5672}
    if os.path.exists(CA):
        options = {
            "port": tls_port,
            "ssl_options": pika.SSLOptions(ssl.create_default_context(cafile=CA), HOST),
            "credentials": pika.PlainCredentials(USER, PASSWORD),
        }
    return pika.BlockingConnection(pika.ConnectionParameters(HOST, heartbeat=5, socket_timeout=1, **options))
