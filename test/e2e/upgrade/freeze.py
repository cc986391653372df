"""Compiles a release, and writes its scripts and its dumps of sample.py into releases/.

Run it once for each release, in test/e2e: /usr/bin/python3 -B -m upgrade.freeze VERSION
"""

import argparse
import pathlib
import re
import subprocess

from harness import Cluster, EmbeddedKafka, cache, install_outbox, released
from harness.source import WITHOUT_LIBRARY, Source

from upgrade import sample


def write_scripts(version: str, folder: pathlib.Path) -> None:
    first_releases = {f"outbox--{version}.sql": "0.1", "outbox-source.sql": "0.3", "outbox-events.sql": "1.0"}
    scripts = [f"build/{name}" for name, first in first_releases.items() if version in released.since(first)]
    released.make(version, ["outbox.control", *scripts], folder)


def write_dumps(version: str, folder: pathlib.Path) -> None:
    with released.installed(version) as pg_config:
        with EmbeddedKafka() as kafka, Cluster(pg_config=pg_config) as cluster:
            prepare(version, cluster, kafka)
            cluster.sql(sample.ROLES)
            sample.ExtensionSample(version, cluster, cluster, kafka).store()
            (folder / "extension.sql").write_text(portable(cluster.dump(), kafka))
        if version not in released.since("0.3"):
            return
        with EmbeddedKafka() as kafka, Cluster(pg_config=pg_config) as relay, Cluster(WITHOUT_LIBRARY) as managed:
            prepare(version, relay, kafka)
            managed.sql(sample.ROLES)
            source = Source(managed, script=(released.scripts(version) / "outbox-source.sql").read_text())
            sample.SourceSample(version, source, relay, kafka).store()
            (folder / "source.sql").write_text(portable(managed.dump(dbname=source.dbname), kafka))


def prepare(version: str, cluster: Cluster, kafka: EmbeddedKafka) -> None:
    sample.fill_topics(kafka, version)
    install_outbox(cluster, kafka)


def portable(dump: str, kafka: EmbeddedKafka) -> str:
    """Without the addresses of this run, and without the commands that only a recent psql knows."""
    dump = re.sub(r"http://127\.0\.0\.1:\d+", sample.REGISTRY, dump.replace(kafka.bootstrap, sample.BROKER))
    return re.sub(r"^\\(un)?restrict .*\n", "", dump, flags=re.MULTILINE)


def pack(folder: pathlib.Path, archive: pathlib.Path) -> None:
    """Without the times and owners of this machine."""
    neutral = ["--mtime=@0", "--owner=0", "--group=0", "--numeric-owner", "--mode=644"]
    files = sorted(file.name for file in folder.iterdir())
    subprocess.run(["tar", "-c", "-I", "xz -e", *neutral, "-f", archive, *files], cwd=folder, check=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("version", choices=released.COMMITS)
    version = parser.parse_args().version
    for name, write in (("scripts", write_scripts), ("dumps", write_dumps)):
        with cache.scratch() as folder:
            write(version, folder)
            pack(folder, released.ARCHIVES / f"{version}-{name}.tar.xz")


if __name__ == "__main__":
    main()
