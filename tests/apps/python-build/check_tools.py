"""Checks that the build's tools are pinned and that its downloads trust what pip trusts, and prints "ok"."""

import scripts

import ast
import functools
import http.server
import os
import re
import ssl
import subprocess
import threading
import zipfile
from pathlib import Path

import adaptations
import dependencies
import network
import tools


def failure(work):
    try:
        work()
    except SystemExit as stop:
        return str(stop)
    raise AssertionError("it succeeded")


# Each pin belongs to a requirement in the scripts, and has hashes and no address.
trees = [ast.parse(file.read_text()) for file in scripts.WORK.rglob("*.py") if file.relative_to(scripts.WORK).parts[0] not in ("src", "steps")]
texts = {node.value for tree in trees for node in ast.walk(tree) if isinstance(node, ast.Constant)}
for file in tools.PINS.glob("*.txt"):
    header, *lines = file.read_text().replace("\\\n", "").splitlines()
    assert header.removeprefix("# ") in texts, f"no script requires {header}"
    assert lines and all(re.fullmatch(r"[\w.-]+==[^/]+( --hash=sha256:\w{64})", line) for line in lines), file
exact = [text for text in texts if isinstance(text, str) and re.fullmatch(r"[a-z][\w-]*==[\d.]+", text)]
for requirement in (*exact, *tools.EXPORTERS.values(), *adaptations.REMOVED.values(), dependencies.TZDATA):
    tools.pinned(requirement)
assert (scripts.SOURCES / "../javascript/engine/zig.txt").read_text() == tools.pinned(tools.ZIG).read_text()
assert "renew.py 'uv==0.1'" in failure(lambda: tools.install(Path("uv"), "uv==0.1"))

for machine, expected in [
    (("x86_64", 2**63 - 1, "glibc 2.28"), None),
    (("arm64", 2**63 - 1, "macOS"), None),
    (("x86_64", 2**63 - 1, ""), "a system without glibc, such as Alpine"),
    (("aarch64", 2**63 - 1, "glibc 2.17"), "glibc 2.17"),
    (("aarch64", 2**31 - 1, "glibc 2.36"), "a 32-bit system (aarch64)"),
    (("riscv64", 2**63 - 1, "glibc 2.36"), "the processor riscv64"),
]:
    assert tools.without_wheel(*machine) == expected, machine

# An index with its own authority, which has another file under a pinned name.
Path("site/tomli").mkdir(parents=True)
with zipfile.ZipFile("site/tomli/tomli-2.0.2-py3-none-any.whl", "w") as wheel:
    wheel.writestr("tomli-2.0.2.dist-info/METADATA", "Metadata-Version: 2.1\nName: tomli\nVersion: 2.0.2\n")
    wheel.writestr("tomli-2.0.2.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
    wheel.writestr("tomli-2.0.2.dist-info/RECORD", "")
new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
leaf = "-CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1"
for options in ("-subj /CN=ca -addext keyUsage=keyCertSign -keyout ca.key -out ca.pem", f"-subj /CN=a {leaf} -keyout a.key -out a.pem"):
    subprocess.run(f"{new} {options}".split(), check=True, capture_output=True)
server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), functools.partial(http.server.SimpleHTTPRequestHandler, directory="site"))
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("a.pem", "a.key")
server.socket = context.wrap_socket(server.socket, server_side=True)
threading.Thread(target=server.serve_forever, daemon=True).start()
INDEX, AUTHORITY = f"https://127.0.0.1:{server.server_port}", os.path.abspath("ca.pem")
Path("pip.conf").write_text(f"[install]\ncert = {AUTHORITY}\n")
Path("requirements.txt").write_text("tomli\n")
USUAL = {name: value for name, value in os.environ.items() if not re.match("PIP_|UV_|.*_CA_BUNDLE|(?i:.*_proxy)", name)}


def use(**variables):
    os.environ.clear()
    os.environ.update({**USUAL, "PIP_CONFIG_FILE": os.devnull, "PIP_INDEX_URL": INDEX, "UV_NO_CACHE": "1", **variables})
    for function in (network.pip_settings, network.context, dependencies.indexes.of_machine):
        function.cache_clear()


use()
assert "CERTIFICATE_VERIFY_FAILED" in failure(lambda: network.fetch(INDEX))
use(SSL_CERT_FILE=os.devnull, SSL_CERT_DIR=os.devnull)
assert network.context(verifies=True).get_ca_certs(), "pip's own authorities are missing"
for number, setting in enumerate([
    {"PIP_CONFIG_FILE": os.path.abspath("pip.conf")},
    {"REQUESTS_CA_BUNDLE": AUTHORITY},
    {"PIP_TRUSTED_HOST": "127.0.0.1"},
]):  # fmt: skip
    use(**setting)
    assert b"tomli" in network.fetch(INDEX), setting
    dependencies.resolve_groups(scripts.WORK, "requirements.txt", scripts.ROOT / f"deps-{number}", [])
    assert (scripts.ROOT / f"deps-{number}/tomli-2.0.2.dist-info").is_dir(), setting

refusal = subprocess.run([network.python_with_pip(), "-c", "import tools; tools.install('t', tools.TOMLI)"], capture_output=True)
assert refusal.returncode and b"DO NOT MATCH THE HASHES" in refusal.stderr, refusal.stderr
print("ok")
