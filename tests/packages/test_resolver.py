"""A static binary loads no module that nsswitch.conf names, and a dynamic one does."""

import subprocess

import pytest
from support import REPOSITORY
from trialog import binary_path

# The status that a shell reports after SIGSEGV.
CRASHED = "139"
MODULE = "__attribute__((constructor)) void load(void) { *(volatile int *)0 = 0; }"
PROGRAM = """
fn main() {
    if std::env::args().len() > 1 {
        disable_modules();
    }
    std::net::ToSocketAddrs::to_socket_addrs("localhost:1").unwrap();
}
"""


@pytest.fixture
def status(engine, tmp_path):
    """Returns the exit status of a command, where hosts come from a module that crashes."""
    (tmp_path / "module.c").write_text(MODULE)
    (tmp_path / "nsswitch.conf").write_text("hosts: crash files\n")
    engine.shell("cc -shared -fPIC -nostdlib module.c -o libnss_crash.so.2")
    engine.shell("mount --bind nsswitch.conf /etc/nsswitch.conf")
    script = 'set +e; ulimit -c 0; LD_LIBRARY_PATH=$PWD "$@" >&2; printf $?'
    return lambda *command: engine.shell(script, *command)


def test_a_static_program_needs_the_call(status, tmp_path):
    source = (REPOSITORY / "net/platform/src/resolver.rs").read_text() + PROGRAM
    rustc = ["rustc", "--edition=2024", "-Ctarget-feature=+crt-static", "-o", "program", "-"]
    subprocess.run(rustc, input=source, text=True, cwd=tmp_path, check=True)
    assert status("./program") == CRASHED
    assert status("./program", "disable") == "0"


def test_the_packaged_binary(status):
    is_dynamic = b"INTERP" in subprocess.check_output(["readelf", "-l", binary_path()])
    # No node listens there.
    expected = CRASHED if is_dynamic else "1"
    assert status(binary_path(), "health", "--metrics", "localhost:1") == expected
