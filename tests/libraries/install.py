"""Installs one version of a library, and builds its application."""

import shutil
import subprocess
import sys
from pathlib import Path

SOURCES = Path(__file__).resolve().parent


def install(library: str, version: str, cache: Path) -> list[str]:
    """Returns the command of the application."""
    home = cache / f"{library}-{version}"
    home.mkdir(parents=True, exist_ok=True)
    if library == "java":
        return java(version, home)
    if library == "librdkafka":
        return librdkafka(version, home)
    if library == "kafkajs":
        return kafkajs(version, home)
    return go(library, version, home)


def run(home: Path, *command: str | Path) -> None:
    subprocess.run(command, cwd=home, check=True, stdout=sys.stderr)


def java(version: str, home: Path) -> list[str]:
    for artifact in [f"org.apache.kafka:kafka-clients:{version}", "org.slf4j:slf4j-api:1.7.36"]:
        if not (home / "{1}-{2}.jar".format(*artifact.split(":"))).exists():
            goal = "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy"
            run(
                home, "mvn", "-q", "-B", goal, f"-Dartifact={artifact}", f"-DoutputDirectory={home}"
            )
    class_path = f"{home}:{home}/*"
    run(home, "javac", "-cp", class_path, "-d", home, SOURCES / "java/Main.java")
    return ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", class_path, "Main"]


def librdkafka(version: str, home: Path) -> list[str]:
    """A wheel of confluent-kafka contains librdkafka."""
    if not (home / "confluent_kafka").exists():
        pip = [sys.executable, "-m", "pip", "install", "-q", "--disable-pip-version-check"]
        run(home, *pip, "--only-binary=:all:", "--target", home, f"confluent-kafka=={version}")
    return ["env", f"PYTHONPATH={home}", sys.executable, "-B", f"{SOURCES}/python/librdkafka.py"]


def kafkajs(version: str, home: Path) -> list[str]:
    if not (home / "node_modules/kafkajs").exists():
        run(home, "npm", "install", "--silent", "--prefix", home, f"kafkajs@{version}")
    return ["env", f"NODE_PATH={home}/node_modules", "node", f"{SOURCES}/node/main.js"]


def go(library: str, version: str, home: Path) -> list[str]:
    """go.mod fixes the indirect dependencies. A copy of it gets the library's version."""
    owner = {"sarama": "IBM", "kafka-go": "segmentio", "franz-go": "twmb"}[library]
    for name in ["go.mod", "go.sum"]:
        shutil.copy(SOURCES / "go" / name, home)
    module, program = f"-modfile={home}/go.mod", f"{home}/{library}"
    run(SOURCES / "go", "go", "get", module, f"github.com/{owner}/{library}@v{version}")
    run(SOURCES / "go", "go", "build", module, "-buildvcs=false", "-o", program, f"./{library}")
    return [program]
