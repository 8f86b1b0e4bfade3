"""Packs a binary and the package beside this file into a wheel, and prints the wheel's path."""

import argparse
import base64
import hashlib
import stat
import zipfile
from pathlib import Path

METADATA = """\
Metadata-Version: 2.4
Name: trialog
Version: {version}
Summary: A Kafka-compatible event log, with pytest fixtures for a node or a cluster
Requires-Python: >=3.15
Classifier: Framework :: Pytest
Classifier: Typing :: Typed
"""
WHEEL = "Wheel-Version: 1.0\nGenerator: trialog\nRoot-Is-Purelib: false\n"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", type=Path, required=True)
    parser.add_argument("--version", required=True)
    parser.add_argument("--platforms", required=True, help="tags, separated by dots")
    parser.add_argument("--level", type=int, required=True, help="of the compression")
    parser.add_argument("--out", type=Path, required=True)
    parser.add_argument("licences", type=Path, nargs="+")
    args = parser.parse_args()

    version = python_version(args.version)
    info = f"trialog-{version}.dist-info"
    script = f"trialog-{version}.data/scripts/trialog"
    sources = sorted(Path(__file__).with_name("trialog").iterdir())
    files = {f"trialog/{file.name}": file.read_bytes() for file in sources if file.is_file()}
    files[script] = args.binary.read_bytes()
    metadata = METADATA.format(version=version)
    for licence in args.licences:
        files[f"{info}/licenses/{licence.name}"] = licence.read_bytes()
        metadata += f"License-File: {licence.name}\n"
    tags = "".join(f"Tag: py3-none-{platform}\n" for platform in args.platforms.split("."))
    files[f"{info}/METADATA"] = metadata.encode()
    files[f"{info}/WHEEL"] = (WHEEL + tags).encode()
    files[f"{info}/entry_points.txt"] = b"[pytest11]\ntrialog = trialog.pytest_plugin\n"
    record = "".join(record_line(name, content) for name, content in files.items())
    files[f"{info}/RECORD"] = f"{record}{info}/RECORD,,\n".encode()

    path = args.out / f"trialog-{version}-py3-none-{args.platforms}.whl"
    with zipfile.ZipFile(path, "w") as wheel:
        for name, content in files.items():
            # Its default timestamp is fixed, so the same input gives the same wheel.
            entry = zipfile.ZipInfo(name)
            entry.external_attr = (stat.S_IFREG | (0o755 if name == script else 0o644)) << 16
            wheel.writestr(entry, content, zipfile.ZIP_DEFLATED, args.level)
    print(path)


def python_version(version: str) -> str:
    """Cargo's 1.0.0-rc.1 is Python's 1.0.0rc1."""
    release, _, suffix = version.partition("-")
    return release + suffix.replace(".", "").replace("alpha", "a").replace("beta", "b")


def record_line(name: str, content: bytes) -> str:
    digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=")
    return f"{name},sha256={digest.decode()},{len(content)}\n"


if __name__ == "__main__":
    main()
