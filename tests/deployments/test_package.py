"""The Debian package under the guest's systemd."""

import re
from collections.abc import Iterator

import guest
import pytest
from commands import eventually
from ledger import Ledger
from support import example

SERVER = "127.0.0.1:9092"
CONFIG = "/etc/trialog/server.properties"
RUNNING_VERSION = "/proc/$(systemctl show trialog -P MainPID)/exe --version"


@pytest.fixture(autouse=True)
def uninstall() -> Iterator[None]:
    yield
    guest.shell("journalctl -u trialog -n 100; dpkg --purge trialog; rm -rf /var/lib/trialog")


def test_an_unformatted_node_stops_with_a_hint_that_works() -> None:
    guest.shell("dpkg -i trialog_*.deb")
    guest.shell("systemctl start trialog", code=1)
    assert service("ExecMainStatus") == "78"
    # Before a restart, this would be "auto-restart".
    assert service("SubState") == "failed"
    [hint] = re.findall(r"runuser [^`\n]+", guest.shell("journalctl -u trialog -o cat"))
    guest.shell(f"{hint}; systemctl start trialog; trialog status")


def test_records_survive_an_upgrade_a_kill_and_a_reboot(version: str) -> None:
    guest.shell("cd previous\n" + example("docs/deployment.md", "dpkg -i"))
    guest.shell(f"echo num.partitions=7 >>{CONFIG}")
    with guest.loopback(9092):
        ledger = Ledger(SERVER)
        with ledger.load():
            assert "systemctl restart trialog" in guest.shell("dpkg -i trialog_*.deb")
            assert guest.shell(RUNNING_VERSION) != f"trialog {version}"
            guest.shell(f"grep -x num.partitions=7 {CONFIG}; systemctl restart trialog")
            assert guest.shell(RUNNING_VERSION) == f"trialog {version}"
        with ledger.load():
            guest.shell("systemctl kill --signal KILL trialog")
        assert service("NRestarts") == "1"

    guest.reboot()
    eventually(lambda: service("SubState") == "running")
    with guest.loopback(9092):
        ledger.round_trip()
    guest.shell("trialog health; trialog status")

    guest.shell("dpkg --purge trialog")
    guest.shell("pgrep -x trialog", code=1)
    guest.shell(f"test ! -e {CONFIG}; test -d /var/lib/trialog/data/ledger-0")


def service(name: str) -> str:
    return guest.shell(f"systemctl show trialog -P {name}")
