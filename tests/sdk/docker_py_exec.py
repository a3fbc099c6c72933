"""Docker's SDK for Python runs commands in the task `app.1`, and containers of `files:1`.

Started by tests/tests/process/exec.rs with DOCKER_HOST set.
"""

import socket
import time

import docker


def check_exec(client: docker.DockerClient) -> None:
    app = client.containers.get("app.1")
    script = ["sh", "-c", "cat /note; echo bad >&2; exit 7"]
    assert app.exec_run(script, demux=True) == (7, (b"kept", b"bad\n"))
    assert app.exec_run(script, stdout=False) == (7, b"bad\n")
    assert app.exec_run("echo a", tty=True) == (0, b"a\r\n")

    raw = app.exec_run("wc -c", stdin=True, socket=True).output
    raw._sock.sendall(b"four")
    raw._sock.shutdown(socket.SHUT_WR)
    assert raw.read().endswith(b"4\n")
    assert app.exec_run("printenv TERM", tty=True, environment=["TERM=dumb"]) == (0, b"dumb\r\n")


def check_polling(client: docker.DockerClient) -> None:
    """Docker's Go library starts a command, closes the connection and asks for the result later."""
    script = ["sh", "-c", "head -c 1000000 /dev/zero && exit 7"]
    command = client.api.exec_create("app.1", script)["Id"]
    raw = client.api.exec_start(command, socket=True)
    raw._sock.shutdown(socket.SHUT_RDWR)
    while (state := client.api.exec_inspect(command))["Running"]:
        time.sleep(0.05)
    assert state["ExitCode"] == 7, state


def check_containers(client: docker.DockerClient) -> None:
    assert client.containers.run("files:1", "env A", environment=["A=1"], remove=True) == b"env A: 1\n"
    once = client.containers.create("files:1", "fail", auto_remove=True)
    once.start()
    try:
        once.wait(condition="gone")
        raise AssertionError("an unknown condition is refused")
    except docker.errors.APIError as error:
        assert error.status_code == 400, error
    assert once.wait(condition="removed") == {"StatusCode": 1}
    assert [service.name for service in client.services.list()] == ["app"]


check_exec(docker.from_env())
check_polling(docker.from_env())
check_containers(docker.from_env())
