"""Reports what its imports have seen, for tests/tests/process/snapshots.rs."""

import functools
import importlib
import os
import random
import sys
import time
import urllib.parse

import skep.snapshot

SHARED = set(skep.snapshot.code)
urllib.parse.quote = patched = functools.partial(urllib.parse.quote)
sys.path[:0] = os.environ.get("SHADOW", "").split()

import flask  # noqa: E402
import werkzeug.http  # noqa: E402

app = flask.Flask(__name__)
BEHAVIOUR = {
    "modules": list(sys.modules),
    "is_patched": werkzeug.http.quote is patched,
    "reloaded": importlib.reload(werkzeug.http).quote_etag("a"),
}
OWN = [random.random(), os.urandom(8).hex(), hash(str(2**70)), time.time()]


@app.get("/")
def index():
    return {
        "is_shared": flask.__file__ in SHARED - set(skep.snapshot.code),
        "behaviour": BEHAVIOUR,
        "own": OWN,
        "token": os.environ.get("TOKEN"),
        "blinker": sys.modules["blinker"].__file__,
    }
