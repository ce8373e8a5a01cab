"""Generates the `dwell.v1` protobuf modules when the package is built."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class ProtocolHook(BuildHookInterface):  # type: ignore[type-arg]
    """A hook that runs before a wheel or source distribution is built.

    The .proto files and the license are at the repository root. A source distribution includes copies of them.
    """

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Adds the required files from the repository root to `build_data`. When building a wheel, also runs protoc."""
        root = Path(self.root)
        top = _source_root(root)
        include: dict[str, str] = build_data["force_include"]
        if self.target_name == "sdist":
            include[str(top / "LICENSE")] = "LICENSE"
            include[str(top / "proto/dwell/v1")] = "proto/dwell/v1"
            return
        if top != root:  # hatchling finds the license automatically only in the package root.
            include[str(top / "LICENSE")] = f"dwell-{self.metadata.version}.dist-info/licenses/LICENSE"
        files = sorted(str(file) for file in top.glob("proto/dwell/v1/*.proto"))
        source = root / "src"
        for stale in source.glob("dwell/v1/*_pb2.*"):
            stale.unlink()
        made = [f"--python_out={source}", f"--pyi_out={source}"]
        subprocess.run([sys.executable, "-m", "grpc_tools.protoc", f"-I{top / 'proto'}", *made, *files], check=True)


def _source_root(package: Path) -> Path:
    for directory in (package, package / "../.."):
        if (directory / "proto/dwell/v1").is_dir() and (directory / "LICENSE").is_file():
            return directory.resolve()
    raise FileNotFoundError(
        "building the dwell package requires `proto/` and `LICENSE` from the root of the Dwell repository; "
        f"install from a full checkout, or copy both into {package}"
    )
