"""Writes the archives of a release into releases/. Run it once, in test/e2e: /usr/bin/python3 -m upgrade.freeze VERSION"""

import argparse
import pathlib
import subprocess

from harness import cache, released


def write_scripts(version: str, folder: pathlib.Path) -> None:
    first_releases = {f"outbox--{version}.sql": "0.1", "outbox-source.sql": "0.3", "outbox-events.sql": "1.0"}
    scripts = [f"build/{name}" for name, first in first_releases.items() if version in released.since(first)]
    released.make(version, ["outbox.control", *scripts], folder)


def pack(folder: pathlib.Path, archive: pathlib.Path) -> None:
    """Without the times and owners of this machine."""
    neutral = ["--mtime=@0", "--owner=0", "--group=0", "--numeric-owner", "--mode=644"]
    files = sorted(file.name for file in folder.iterdir())
    subprocess.run(["tar", "-c", "-I", "xz -e", *neutral, "-f", archive, *files], cwd=folder, check=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("version", choices=released.COMMITS)
    version = parser.parse_args().version
    with cache.scratch() as folder:
        write_scripts(version, folder)
        pack(folder, released.ARCHIVES / f"{version}-scripts.tar.xz")


if __name__ == "__main__":
    main()
