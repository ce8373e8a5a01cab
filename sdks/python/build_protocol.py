"""Generates the `dwell.v1` protobuf modules and the type of the queue settings when the package is built."""

from __future__ import annotations

import re
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

from google.protobuf.descriptor_pb2 import DescriptorProto, FileDescriptorProto, FileDescriptorSet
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
        with tempfile.TemporaryDirectory() as directory:
            descriptors = Path(directory, "descriptors")
            made = [f"--python_out={source}", f"--pyi_out={source}", f"-o{descriptors}", "--include_source_info"]
            subprocess.run([sys.executable, "-m", "grpc_tools.protoc", f"-I{top / 'proto'}", *made, *files], check=True)
            module = _settings_module(FileDescriptorSet.FromString(descriptors.read_bytes()))
        (source / "dwell/v1/scalar_settings.py").write_text(module, encoding="utf-8")


def _settings_module(api: FileDescriptorSet) -> str:
    """Returns the source of a documented `TypedDict` with the scalar fields of `QueueSettings`."""
    file = next(file for file in api.file if file.name == "dwell/v1/queues.proto")
    index = [message.name for message in file.message_type].index("QueueSettings")
    path = (FileDescriptorProto.MESSAGE_TYPE_FIELD_NUMBER, index, DescriptorProto.FIELD_FIELD_NUMBER)
    comments = {tuple(place.path): place.leading_comments for place in file.source_code_info.location}
    enums = {f".dwell.v1.{enum.name}": enum.value for file in api.file for enum in file.enum_type}
    lines = [
        '"""Generated from queues.proto by build_protocol.py. Do not edit."""',
        "from typing import Literal, TypedDict",
        "from dwell.times import Duration",
        "class ScalarSettings(TypedDict, total=False):",
    ]
    for position, field in enumerate(file.message_type[index].field):
        if field.type == field.TYPE_MESSAGE:
            continue
        kind = {field.TYPE_BOOL: "bool", field.TYPE_STRING: "str"}.get(field.type, "int")
        if field.name.endswith("_ms"):
            kind = "Duration"
        elif values := enums.get(field.type_name):
            prefix = values[0].name.removesuffix("UNSPECIFIED")
            kind = f"Literal{[value.name.removeprefix(prefix).lower() for value in values[1:]]}"
        comment = re.sub(r"(?m)^ |_ms(?=`)", "", comments[(*path, position)]).strip()
        lines += [f"    {field.name.removesuffix('_ms')}: {kind} | None", f"    {comment!r}"]
    return "\n".join(lines) + "\n"


def _source_root(package: Path) -> Path:
    for directory in (package, package / "../.."):
        if (directory / "proto/dwell/v1").is_dir() and (directory / "LICENSE").is_file():
            return directory.resolve()
    raise FileNotFoundError(
        "building the dwell package requires `proto/` and `LICENSE` from the root of the Dwell repository; "
        f"install from a full checkout, or copy both into {package}"
    )
