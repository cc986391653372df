"""Builds for other systems than this one: with a static librdkafka, with the oldest compiler and libraries, and for arm64."""

from __future__ import annotations

import shutil

import e2e
import regress
import unit
from context import ROOT, TEST, Context, Unavailable
from counts import Counts
from installation import install, provide

# The oldest versions that src/libraries.mk accepts.
OLDEST = ("libcurl=7.76", "openssl=1.1.1", "nlohmann_json=3.10", "libprotobuf=3.12", "zlib")


def run_static(context: Context) -> Counts:
    """make RDKAFKA=DIR on this system, with a SCRAM login to Kafka 4."""
    context = context.having(RDKAFKA=provide(context, TEST / "librdkafka"))
    return e2e.run_pytest(install(context, context.folder / "static"), "-m", "static")


def run_old_toolchain(context: Context) -> Counts:
    """Nothing is newer than on RHEL 9 or Ubuntu 22.04, except for librdkafka, which their users have to build too."""
    if not shutil.which("g++-11"):
        raise Unavailable("there is no g++-11")
    context.run("make", "-s", "-C", ROOT, "build/embedded-kafka")  # Later, PGXS would choose conda-forge's compiler for it.
    folder = context.folder / "old-toolchain"
    prefix = folder / "server"
    context = context.having(folder, PG_CONFIG=provide(context, TEST / "postgresql", 14, prefix, *OLDEST))
    compiler = "g++-11 -D_GLIBCXX_ASSERTIONS"  # RHEL builds its packages with these assertions.
    toolchain = context.having(CC="gcc-11", CXX=compiler, PKG_CONFIG_LIBDIR=f"{prefix}/lib/pkgconfig:{prefix}/share/pkgconfig")
    with_libraries = toolchain.having(CPPFLAGS=f"-I{prefix}/include", LDFLAGS=f"-L{prefix}/lib -Wl,-rpath,{prefix}/lib")
    librdkafka = provide(with_libraries, TEST / "librdkafka", folder / "librdkafka", "--disable-gssapi", "--disable-optimization")
    return _install_and_test("old-toolchain", toolchain.having(RDKAFKA=librdkafka), context, "smoke or libraries")


def run_arm64(context: Context) -> Counts:
    """Cross-compiled, under qemu. That shows arm64's unsigned char and its calling convention, but not its weaker order of memory."""
    folder = context.folder / "arm64"
    root = folder / "root"
    context = context.having(folder, PG_CONFIG=provide(context, TEST / "arm64", root))
    toolchain = context.having(
        CC=f"aarch64-linux-gnu-gcc --sysroot={root}",
        CXX=f"aarch64-linux-gnu-g++ --sysroot={root}",
        PKG_CONFIG_LIBDIR=f"{root}/usr/lib/aarch64-linux-gnu/pkgconfig:{root}/usr/share/pkgconfig",
        PKG_CONFIG_SYSROOT_DIR=str(root),
    )
    counts = _install_and_test("arm64", toolchain, context, "smoke")
    unit.build(toolchain, "arm64", "--fresh")  # CMake's cache names the folder of the last run.
    counts.add(unit.run_parts(context, "arm64", "qemu-aarch64", "-cpu", "cortex-a72", "-L", root), "unit.")
    return counts


def _install_and_test(name: str, toolchain: Context, context: Context, marked: str) -> Counts:
    """The tests do not get the toolchain, since they compile their own helpers for this system."""
    build = f"build/{name}/extension"
    install(toolchain.having(BUILD=build, PUBLISH_BUILD=build))
    counts = Counts()
    counts.add(regress.run(context), "sql.")
    counts.add(e2e.run_pytest(context, "-m", marked), "e2e.")
    return counts
