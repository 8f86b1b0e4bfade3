"""A node finds its container's memory limit, and stays below it."""

import json
from pathlib import Path

import guest
from commands import run, shell
from containers import healthy_container, state, stop_cleanly

LIMIT = 512 << 20
# As current engines do by default. The guest's allows io_uring.
SECCOMP = {
    "defaultAction": "SCMP_ACT_ALLOW",
    "syscalls": [{"names": ["io_uring_setup"], "action": "SCMP_ACT_ERRNO"}],
}


def test_clients_with_more_in_flight_than_the_limit(
    image: str, binary: Path, tmp_path: Path
) -> None:
    server = f"{guest.ADDRESS}:9092"
    profile = tmp_path / "seccomp.json"
    profile.write_text(json.dumps(SECCOMP))
    options = [
        f"--memory={LIMIT}",
        f"--memory-swap={LIMIT}",
        f"--security-opt=seccomp={profile}",
        f"--publish={server}:9092",
        "--env=TRIALOG_LOG=info",
        f"--env=KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://{server}",
        # Buffers that the kernel tunes grow to most of the limit, and it then drops packets until
        # the node closes the stalled connections.
        "--env=KAFKA_SOCKET_RECEIVE_BUFFER_BYTES=262144",
    ]
    with healthy_container(*options, image, "dev") as container:
        log = shell(f"docker logs {container} 2>&1")
        assert "Memory: 512 MiB" in log
        assert "io_uring is unavailable" in log
        run(binary, "topic", "create", "load", "--partitions=128", "-b", server)
        perf = f"perf -b {server} --existing-topic load --duration 10m --timeout 10m --json"
        # 128 producers with five requests of 900 kB each. A consumer checks every batch.
        write = "--producers 128 --in-flight 5 --batch-size 900000 --warm-up 0s --size 600MB"
        produced = json.loads(run(binary, *perf.split(), *write.split()))["produced"]
        assert produced["bytes"] > LIMIT
        backlog = json.loads(run(binary, *perf.split(), "--read-only", "--fetchers=32"))["consumed"]
        # Before it measures, `perf` writes one batch to each partition.
        assert backlog["records"] >= produced["records"] + 128 * 900
        assert state(container, "Running") == "true"
        # A node that the kernel has killed has the exit code 137.
        stop_cleanly(container)
