"""The Spring worker."""

import pathlib
import shutil
import subprocess

from harness import clients, snippets

EXAMPLE = snippets.ROOT / "examples/workers/java"
SOURCES = pathlib.Path(__file__).parent / "services"
QUICK_START = "-XX:TieredStopAtLevel=1"
WITHOUT_JPA = (
    "spring.autoconfigure.exclude=org.springframework.boot.autoconfigure.orm.jpa.HibernateJpaAutoConfiguration",
    "spring.data.jpa.repositories.enabled=false",
)
SPRING_SETTINGS = """
export SPRING_DATASOURCE_URL="jdbc:$DATABASE_URL${JDBC_OPTION:+&$JDBC_OPTION}"
export OUTBOX_CONCURRENCY="${CONCURRENCY:-8}" OUTBOX_LEASETIME="${LEASE_SECONDS:-30}s" OUTBOX_LONGESTWORK="${LONGEST_WORK_SECONDS:-900}s"
export OUTBOX_ISOLATION="${ISOLATION:-default}" ${MAX_RECORDS:+OUTBOX_MAXRECORDS=$MAX_RECORDS}
exec "$@"
"""


def build(folder, main, sources, *properties, release=None, pom=EXAMPLE / "pom.xml"):
    jars = clients.java(folder, pom, release)
    shutil.copy(EXAMPLE / "src/main/resources/application.properties", folder)
    subprocess.run(["javac", f"-J{QUICK_START}", "-parameters", "-cp", jars, "-d", "classes", *sources], cwd=folder, check=True)
    java = ["java", QUICK_START, *(f"-D{setting}" for setting in properties), "-cp", f"classes:{jars}", main]
    return ["sh", "-c", SPRING_SETTINGS, "sh", *java]


def effects(folder, *properties):
    return build(folder, "effects.Effects", [SOURCES / "Effects.java"], *properties)


SERVICES = {
    "spring": effects,
    "spring-without-autocommit": lambda folder: effects(folder, "spring.datasource.hikari.auto-commit=false"),
    "spring-jdbc": lambda folder: effects(folder, *WITHOUT_JPA),
    "spring-with-one-connection": lambda folder: effects(folder, "spring.datasource.hikari.maximum-pool-size=1"),
}
UNIT_TESTS = {"spring": lambda folder: build(folder, "drained.Drained", [SOURCES / "Drained.java"], *WITHOUT_JPA)}
EXAMPLES = {"spring": lambda folder: build(folder, "billing.Billing", EXAMPLE.glob("src/main/java/billing/*.java"))}
