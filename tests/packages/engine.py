"""Runs an image without a container engine: in a chroot, with the image's user and variables.

The containers of one test share a private network, in which every name is 127.0.0.1. Ports are
not mapped.
"""

import json
import shutil
import subprocess
from pathlib import Path

from support import TIMEOUT, until

HOSTS = "127.0.0.1 localhost kafka\n"
DEVICES = """
mkdir -p dev proc
mount -t proc proc proc
for device in null random urandom; do touch dev/$device; mount --bind /dev/$device dev/$device; done
"""


class Image:
    def __init__(self, archive, directory):
        subprocess.run(["tar", "-xf", archive, "-C", directory], check=True)
        [manifest] = json.loads((directory / "manifest.json").read_text())
        self.tags = manifest["RepoTags"]
        self.config = json.loads((directory / manifest["Config"]).read_text())["config"]
        self.root = directory / "root"
        self.root.mkdir()
        for layer in manifest["Layers"]:
            command = ["tar", "--numeric-owner", "-xf", directory / layer, "-C", self.root]
            subprocess.run(command, check=True)


class Engine:
    """Owns the namespaces. They end with all their processes when the holder's stdin closes."""

    def __init__(self, image, directory):
        self.image = image
        self.directory = directory
        self.containers = []
        # With only 127.0.0.1, getaddrinfo's AI_ADDRCONFIG finds no IPv4, and kcat cannot connect.
        network = "ip link set lo up; ip address add 127.0.0.2/8 dev lo"
        setup = f"{network}; hostname kafka; echo ready; read line"
        self._holder = subprocess.Popen(
            ["unshare", "--net", "--uts", "--mount", "--pid", "--fork", "bash", "-ec", setup],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        assert self._holder.stdout.readline() == b"ready\n"
        pids = f"--pid=/proc/{self._holder.pid}/ns/pid_for_children"
        self.enter = ["nsenter", f"--target={self._holder.pid}", "--net", "--uts", "--mount", pids]

    def run(self, *command, stdin="", code=0):
        """Runs a program of the host in the containers' network."""
        result = subprocess.run(
            [*self.enter, *command], input=stdin, capture_output=True, text=True, timeout=TIMEOUT
        )
        assert result.returncode == code, result.stdout + result.stderr
        return result.stdout if code == 0 else result.stderr

    def shell(self, script, *arguments):
        """Runs a script of the host in that network. Its files go to the engine's directory."""
        script = f'cd "$0"; export TMPDIR="$0"\n{script}'
        return self.run("sh", "-ec", script, self.directory, *arguments)

    def create(self, environment=None):
        root = self.directory / str(len(self.containers))
        # Hard links save copying the binary. The files that containers edit are all in etc.
        copy = 'cp -al "$0" "$1"; cd "$1"; rm -r etc; cp -a "$0/etc" .'
        self.run("sh", "-ec", copy + DEVICES, self.image.root, root)
        (root / "etc/hosts").write_text(HOSTS)
        self.containers.append(Container(self, root, environment or {}))
        return self.containers[-1]

    def close(self):
        self._holder.communicate()
        for container in self.containers:
            if container.process:
                container.process.wait()
                print(container.log())


class Container:
    def __init__(self, engine, root, environment):
        config = engine.image.config
        variables = config["Env"] + [f"{name}={value}" for name, value in environment.items()]
        self.root = root
        self.process = None
        self._engine = engine
        self.chroot = ["env", "-i", *variables]
        self.chroot += [shutil.which("chroot"), f"--userspec={config['User']}", str(root)]
        directory = config.get("WorkingDir") or "/"
        self._enter = [*self.chroot, "sh", "-c", 'cd "$0" && exec "$@"', directory]

    def start(self, *command):
        config = self._engine.image.config
        command = [*(config.get("Entrypoint") or []), *(command or config["Cmd"])]
        command = ["sh", "-c", 'echo $$ >pid && exec "$@"', "sh", *command]
        with self.root.with_suffix(".log").open("w") as log:
            self.process = subprocess.Popen(
                [*self._engine.enter, *self._enter, *command], stdout=log, stderr=log
            )
        return self

    def stop(self):
        """Sends SIGTERM to the container's first process."""
        self.shell('kill "$(cat pid)"')
        assert self.process.wait(TIMEOUT) == 0

    def copy(self, path, text):
        """Creates an executable file atomically, in a directory that the image must have."""
        new = self.root / "new"
        new.write_text(text)
        new.chmod(0o755)
        new.rename(self.root / Path(path).relative_to("/"))

    def shell(self, script, code=0):
        """Returns the script's stdout, or its stderr if it is expected to fail."""
        return self._engine.run(*self._enter, "sh", "-ec", script, code=code)

    def log(self):
        return self.root.with_suffix(".log").read_text()

    def await_log(self, text="Kafka Server started"):
        until(lambda: text in self.log() or self.process.poll() is not None)
        assert text in self.log()
        return self
