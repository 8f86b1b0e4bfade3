"""The README's quick start from each file of a release, in a private network."""

import shlex

from engine import DEVICES, Image
from support import example, release_file
from trialog import binary_path

QUICK_START = example("README.md", "trialog topic create")


def with_node(start):
    """A script that runs the quick start against the node that the command `start` runs."""
    return f"""
        {start} >node.log 2>&1 &
        until trialog topic list; do
            kill -0 $! || {{ cat node.log; exit 1; }}
            sleep 0.1
        done
        {QUICK_START}
    """


def check(output):
    assert output.count("hello ") == 10
    assert "Lag: 990\n" in output


def test_the_tarball(engine):
    install = 'cp "$1" .; HOME=$PWD PATH=$PWD/.local/bin:$PATH\n'
    install += example("docs/releasing.md", "tar ")
    check(engine.shell(install + with_node(".local/bin/trialog dev"), release_file("*.tar.gz")))


def test_the_package(engine):
    install = """
        PATH=/usr/bin/:$PATH
        dpkg --install trialog.deb
        runuser -u trialog -- trialog format --standalone -c /etc/trialog/server.properties
        start=$(dpkg --listfiles trialog | grep systemd/.*service | xargs sed -n s/^ExecStart=//p)
    """
    # The installation changes only a layer above the machine's files.
    enter = f"""
        mkdir layers; mount -t tmpfs tmpfs layers; cd layers; mkdir upper work root
        mount -t overlay -o lowerdir=/,upperdir=upper,workdir=work overlay root
        cd root
        {DEVICES}
        cp "$1" trialog.deb
        env -u TMPDIR chroot . sh -ec "$2"
    """
    script = install + with_node("runuser -u trialog -- $start")
    check(engine.shell(enter, release_file("*.deb"), script))


def test_the_wheel(engine):
    # The script `run` has installed it.
    check(engine.shell("PATH=$1:$PATH" + with_node("trialog dev"), binary_path().parent))


def test_the_minimal_image(engine, tmp_path_factory):
    engine.image = Image(release_file("*.docker.tar"), tmp_path_factory.mktemp("minimal"))
    # It has no shell, so the host's runs each command in it.
    chroot = shlex.join(engine.create().chroot)
    start = f"{chroot} {shlex.join(engine.image.config['Entrypoint'])} dev"
    check(engine.shell(f'trialog() {{ {chroot} trialog "$@"; }}' + with_node(start)))


def test_the_kafka_image(engine):
    check(engine.create().start().await_log().shell(QUICK_START))
