"""Uses packages that do not work on a plain Python 3.14. Celery's worker ends after a job that its scheduler sends."""

import imp
import os
import signal
import socket

import celery
import itsdangerous
import pydantic
from six.moves.urllib.parse import quote
from werkzeug.routing import Map, Rule


class Item(pydantic.BaseModel):
    count: int


assert Item(count="1").count == 1 and quote(" ") == "%20" and imp.new_module("a")
assert Map([Rule("/<name>", endpoint="page")]).bind("").build("page", {"name": "a"}) == "/a"
# It is not pinned, and this is its last release for Python 3.7.
assert itsdangerous.__version__ == "2.1.2"
# Older instructions for Django's debug toolbar put this in the settings.
assert socket.gethostbyname_ex(socket.gethostname())[2] in (["127.0.0.1"], ["127.0.1.1"])

queue = celery.Celery(broker="memory://")
queue.conf.update(beat_schedule={"once": {"task": "finish", "schedule": 1}}, accept_content=["json", "pickle"])


@queue.task(name="finish")
def finish():
    os.write(1, b"the job ran\n")
    os.kill(os.getpid(), signal.SIGTERM)
