"""Authenticates to the HTTP API over verified TLS.

Usage: http_api.py HOST
"""

import base64
import json
import os
import ssl
import sys
from urllib.request import Request, urlopen

user, password = os.environ["USER"], os.environ["PASSWORD"]
credentials = base64.b64encode(f"{user}:{password}".encode()).decode()
request = Request(f"https://{sys.argv[1]}:7604/api/v1/session", headers={"Authorization": f"Basic {credentials}"})
with urlopen(request, context=ssl.create_default_context(cafile="/tls/ca.crt"), timeout=60) as response:
    assert json.load(response)["user"] == user
