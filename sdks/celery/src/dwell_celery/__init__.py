"""Celery transport for Dwell: `broker_url = "dwell://host:7600"`.

Once installed, this package is loaded automatically by Celery. Programs that use kombu without Celery must import
the package explicitly.
"""

from kombu.transport import TRANSPORT_ALIASES

TRANSPORT_ALIASES["dwell"] = TRANSPORT_ALIASES["dwells"] = "dwell_celery.transport:Transport"

KOMBU_ENTRY_POINT = (None, None, "application/x-dwell")
"""A placeholder serializer whose only purpose is to make kombu import this module.

Kombu has no entry points for transports, but it loads serializer entry points on import.
"""
