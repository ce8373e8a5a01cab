"""Container images, built on first use by `tools/image`."""

import hashlib
import secrets
import tempfile
from pathlib import Path

from .commands import ROOT, run

SCRIPT = ROOT / "tools/image"


def dwell_image(cluster, binary=None):
    """Loads the server image and returns its tag. Without `binary`, the Containerfile compiles the checkout."""
    if not binary:
        return _load(cluster, "dwell", "dwell", f"test-{secrets.token_hex(6)}")
    return _load(cluster, "dwell", "dwell", _tag(Path(binary), ROOT / "deploy/container/Containerfile"), binary)


def client_image(cluster):
    """Loads an image with Python, pika and the SDK, and returns its name and tag."""
    sdk = ROOT / "sdks/python"
    # The build generates the package `v1` from the protocol definitions, so they are hashed in its place.
    sources = [file for file in sdk.glob("src/**/*.py") if file.parent.name != "v1"]
    sources += sdk.parents[1].glob("proto/**/*.proto")
    return "dwell-client:" + _load(cluster, "client", "dwell-client", _tag(*sorted(sources)), sdk)


def tool_image(cluster, binary):
    """Loads an image that has `binary` at /tool, and returns its name and tag."""
    return "dwell-tool:" + _load(cluster, "tool", "dwell-tool", _tag(Path(binary)), binary)


def _tag(*files):
    """Derives a tag from the image's inputs, so that a reused cluster needs no rebuild."""
    digest = hashlib.sha256()
    for file in (SCRIPT, *files):
        digest.update(file.read_bytes())
    return f"test-{digest.hexdigest()[:12]}"


def _load(cluster, kind, repository, tag, *source):
    if not cluster.has_image(f"{repository}:{tag}"):
        with tempfile.TemporaryDirectory() as directory:
            archive = Path(directory, "image.tar")
            run(SCRIPT, kind, tag, archive, *source, timeout=None)
            cluster.load_image(archive)
    return tag
