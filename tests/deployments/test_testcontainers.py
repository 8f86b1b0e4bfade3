"""The Kafka image under the Testcontainers modules, whose programs are in `modules`."""

import os
import sys
from subprocess import PIPE, Popen

import pytest
from ledger import Ledger
from support import REPOSITORY

BUILT = REPOSITORY / ".cache/deployments/modules"
JAVA = ["java", "-XX:TieredStopAtLevel=1", "-cp", "java:java/*", "Main"]
PROGRAMS = {
    "java": [*JAVA, "apache/kafka"],
    "java-confluent": [*JAVA, "confluentinc/cp-kafka"],
    "python": [sys.executable, "python/main.py"],
    "node": ["node", "node/main.js"],
    "go": ["./go"],
}
# Both would pull an image.
OFFLINE = {"TESTCONTAINERS_RYUK_DISABLED": "true", "TESTCONTAINERS_CHECKS_DISABLE": "true"}


@pytest.mark.parametrize("module", PROGRAMS)
def test_a_module_starts_a_reachable_node(module: str, kafka_image: str) -> None:
    command = [*PROGRAMS[module], kafka_image]
    with Popen(command, cwd=BUILT, env=os.environ | OFFLINE, stdin=PIPE, stdout=PIPE) as program:
        assert program.stdout
        servers = program.stdout.readline().decode().strip()
        assert servers, "the module did not start the container"
        Ledger(servers).round_trip()
    assert program.returncode == 0
