"""A development node in the minimal image."""

import guest
from commands import run
from containers import healthy_container, stop_cleanly
from ledger import Ledger


def test_a_published_port_reaches_the_node(image: str) -> None:
    with healthy_container("-p", "9092:9092", image, "dev") as container, guest.loopback(9092):
        Ledger("127.0.0.1:9092").round_trip()
        run("docker", "exec", container, "trialog", "status")
        stop_cleanly(container)
