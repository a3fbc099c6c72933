"""A virtual machine and its server, in a network namespace that has no other link."""

import os
import re
import secrets
import shutil
import socket
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

# Emulation on a busy machine is slow, and so is the first compilation of Python.
WAIT_SECONDS_MAX = 900


class Failure(Exception):
    """A command has failed, or a promise is broken."""


def say(text: str) -> None:
    print(time.strftime("%T"), text, flush=True)


def ensure(holds: object, otherwise: str) -> None:
    if not holds:
        raise Failure(otherwise)


def wait(what: str, condition: Callable[[], object]) -> None:
    """Waits until a condition holds without failing."""
    deadline, error = time.monotonic() + WAIT_SECONDS_MAX, ""
    while time.monotonic() < deadline:
        try:
            if condition():
                return say(what)
        except (Failure, OSError) as failure:
            error = str(failure)
        time.sleep(15)
    raise Failure(f"timed out: {what}\n{error}")


class Site:
    """Both machines. The device sees `directory` as /mnt, and the server's commands run in it."""

    def __init__(self, directory: Path, system: Path) -> None:
        self.directory, self.system = directory, system
        self.namespace = f"skep-device-{os.getpid()}"
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        path = f"{directory}/bin:{os.environ['PATH']}"
        self.environment = os.environ | {"SKEP_HOST": f"unix://{directory}/skep.sock", "PATH": path}

    def open(self) -> None:
        shutil.copy(Path(__file__).with_name("board.sh"), self.directory)
        self.server(f"""
            cp --sparse=always '{self.system}/card.img' .
            ip netns add {self.namespace}
            ip -n {self.namespace} link set lo up
            ip -n {self.namespace} tuntap add tap0 mode tap
            ip -n {self.namespace} address add 192.0.2.1/24 dev tap0""")
        self.set_link("up")
        self.start("server", f"skep daemon --data-root server --node-name server -H {self.environment['SKEP_HOST']}".split())
        self.boot(time.time())

    def close(self) -> None:
        for name in list(self.processes):
            self.kill(name)
        with suppress(Failure):
            self.server(f"ip netns delete {self.namespace}")

    def set_link(self, state: str) -> None:
        self.server(f"ip -n {self.namespace} link set tap0 {state}")

    def boot(self, clock: float) -> None:
        """Powers the device on, with its real-time clock at this time."""
        hardware = f"""qemu-system-x86_64 -nodefaults -display none -accel tcg -cpu Nehalem -m 512
            -rtc base={time.strftime("%FT%T", time.gmtime(clock))}
            -drive file=card.img,format=raw,if=virtio
            -nic tap,ifname=tap0,script=no,downscript=no,model=virtio-net-pci
            -virtfs local,path=.,mount_tag=host,security_model=none,readonly=on
            -serial stdio -serial unix:control.sock,server=on,wait=off
            -parallel null -trace parallel_ioport_write -D parallel.log -device ati-vga,model=rv100"""
        options = "console=ttyS0 quiet net.ifnames=0 no_timer_check tsc=reliable fbcon=map:1"
        # For speed. With random addresses, QEMU translates the libraries again for each process.
        options += " norandmaps mitigations=off cryptomgr.notests init_on_alloc=0"
        kernel = ["-kernel", f"{self.system}/kernel", "-initrd", f"{self.system}/initrd", "-append", options]
        self.start("device", hardware.split() + kernel)
        wait("the device has booted", lambda: self.device("echo up", seconds=3))

    def start(self, name: str, command: list[str]) -> None:
        with open(self.directory / f"{name}.log", "ab") as log:
            self.processes[name] = subprocess.Popen(
                ["ip", "netns", "exec", self.namespace, *command],
                cwd=self.directory, env=self.environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log,
            )

    def kill(self, name: str) -> None:
        process = self.processes.pop(name)
        process.kill()
        process.wait()

    def server(self, script: str) -> str:
        """Runs a script outside the namespace, because a build downloads packages."""
        done = subprocess.run(
            ["bash", "-ec", script], cwd=self.directory, env=self.environment, capture_output=True, text=True, check=False
        )
        ensure(done.returncode == 0, f"on the server: {script}\n{done.stdout}{done.stderr}")
        return done.stdout.strip()

    def device(self, script: str, seconds: int = WAIT_SECONDS_MAX) -> str:
        """Runs a script as root, with the functions of board.sh. A serial line carries it, so it works offline."""
        call, received = secrets.token_hex(4), ""
        line = script.replace("\\", "\\\\").replace("\n", "\\n")
        with socket.socket(socket.AF_UNIX) as control:
            control.settimeout(seconds)
            control.connect(str(self.directory / "control.sock"))
            control.sendall(f"\n{call} {line}\n".encode())
            while not (done := re.search(rf"{call} begin\n(.*){call} end (\d+)\n", received, re.DOTALL)):
                time.sleep(0.01)
                chunk = control.recv(65536)
                ensure(chunk, "QEMU has ended; see device.log")
                received += chunk.decode(errors="replace")
        ensure(done[2] == "0", f"on the device: {script}\n{done[1]}")
        return done[1].strip()
