"""Docker's SDK for Python against a node: what people's scripts do, each step checked.

Started by tests/tests/process/sdk.rs with DOCKER_HOST set; `echo:1` is in the node's store.
"""

import threading
import time

import docker
from docker.types import RestartPolicy, ServiceMode, SecretReference, UpdateConfig

LIMIT_SECS = 60


def wait_for(what, probe):
    """Probes until the answer is true."""
    until = time.monotonic() + LIMIT_SECS
    while True:
        answer = probe()
        if answer:
            return answer
        assert time.monotonic() < until, f"not within {LIMIT_SECS} s: {what}"
        time.sleep(0.05)


def running(service):
    tasks = service.tasks(filters={"desired-state": "running"})
    return [task for task in tasks if task["Status"]["State"] == "running"]


def watch(client, seen, ready):
    events = client.events(decode=True, filters={"type": "service"})
    ready.set()
    for event in events:
        seen.append((event["Action"], event["Actor"]["Attributes"]["name"]))
        if event["Action"] == "remove":
            return


def main():
    client = docker.from_env()
    assert client.ping()
    assert client.version()["ApiVersion"] == "1.49"
    assert client.info()["Swarm"]["LocalNodeState"] == "active"
    assert [node.attrs["Spec"]["Role"] for node in client.nodes.list()] == ["manager"]

    seen, ready = [], threading.Event()
    watcher = threading.Thread(target=watch, args=(docker.from_env(), seen, ready), daemon=True)
    watcher.start()
    assert ready.wait(LIMIT_SECS)

    secret = client.secrets.create(name="password", data=b"hunter2", labels={"a": "b"})
    config = client.configs.create(name="greeting", data=b"hello\n")
    config.reload()
    assert config.name == "greeting"
    assert "Data" not in client.secrets.get(secret.id).attrs["Spec"]
    network = client.networks.create("net", driver="overlay")

    service = client.services.create(
        "echo:1",
        name="front",
        args=["7777"],
        labels={"tier": "web"},
        env=["A=b"],
        networks=[network.id],
        mode=ServiceMode("replicated", replicas=2),
        restart_policy=RestartPolicy("any", delay=0),
        update_config=UpdateConfig(parallelism=2, order="start-first"),
        secrets=[SecretReference(secret.id, "password")],
        mounts=["files:/files:rw"],
    )
    wait_for("two running tasks", lambda: len(running(service)) == 2)
    assert [found.name for found in client.services.list(filters={"label": "tier=web"})] == ["front"]

    service.reload()
    before = service.attrs["Version"]["Index"]
    spec = service.attrs["Spec"]
    assert spec["TaskTemplate"]["ContainerSpec"]["Env"] == ["A=b"]
    assert service.scale(3)
    wait_for("three running tasks", lambda: len(running(service)) == 3)
    service.reload()
    assert service.attrs["Version"]["Index"] > before
    # It reads a spec with its defaults and writes them back, which states them, as with Docker.
    component = service.attrs["Spec"]["TaskTemplate"]["ContainerSpec"]
    given = spec["TaskTemplate"]["ContainerSpec"]
    assert {key: component[key] for key in given} == given, component
    service.update(env=["A=c"], fetch_current_spec=True)
    wait_for(
        "tasks of the new spec",
        lambda: sum(
            "A=c" in task["Spec"]["ContainerSpec"]["Env"] for task in running(service)
        )
        == 3,
    )

    logs = service.logs(stdout=True, stderr=True, follow=True)
    first = next(iter(logs))
    assert b"7777" in first, first
    logs.close()

    container = wait_for("a container", lambda: client.containers.list())[0]
    assert container.name.startswith("front."), container.name
    assert container.attrs["State"]["Running"]
    container.remove(force=True)
    container.reload()
    assert container.attrs["State"]["ExitCode"] == 137, container.attrs["State"]
    wait_for("its successor", lambda: len(running(service)) == 3)

    try:
        client.services.create("echo:1", name="other", user="root")
        raise AssertionError("a user is refused")
    except docker.errors.APIError as error:
        assert error.status_code == 400 and "without users" in str(error), error

    service.remove()
    watcher.join(LIMIT_SECS)
    assert seen[0] == ("create", "front") and seen[-1] == ("remove", "front"), seen
    assert ("update", "front") in seen, seen
    wait_for("no task", lambda: not client.api.tasks(filters={"service": "front"}))
    secret.remove()
    config.remove()
    network.remove()


main()
