import atexit
import hashlib
import secrets
import threading
import time
from collections.abc import Iterator

WORKER = secrets.token_hex(8)
print("worker loaded")
atexit.register(print, "worker stopped")
lock = threading.RLock()


def stream_with_lock():
    with lock:
        while True:
            yield bytes(100_000)


def block_after_body(name: str) -> Iterator[bytes]:
    yield name.encode("latin-1")
    time.sleep(3600)


def app(environ, start_response):
    status, text = "200 OK", WORKER
    if environ["PATH_INFO"] == "/locked":
        start_response(status, [])
        return stream_with_lock()
    if environ["PATH_INFO"] == "/whole":
        start_response(status, [("Content-Length", str(len(name := environ["HTTP_X_NAME"])))])
        return block_after_body(name)
    if environ["PATH_INFO"] == "/length":
        start_response(status, [("Content-Length", environ["QUERY_STRING"])])
        return [b"ab", b"cd"]
    if environ["PATH_INFO"] == "/endless":
        write = start_response(status, [])
        while True:
            write(bytes(100_000))
    if environ["PATH_INFO"] == "/write":
        # The client gets the first part, and the thread runs, although the app has not returned.
        start_response(status, [])(b"first")
        threading.Thread(target=print, args=["thread ran"]).start()
        time.sleep(3600)
    elif environ["PATH_INFO"] == "/later":
        threading.Timer(0.01, print, ["timer fired"]).start()
    elif environ["PATH_INFO"] == "/place":
        text = f"{environ['SCRIPT_NAME']} {environ['RAW_URI']}"
    elif environ["PATH_INFO"] == "/refuse":
        status = "413 Content Too Large"
    elif environ["PATH_INFO"] == "/digest":
        print("reading")
        try:
            text = hashlib.file_digest(environ["wsgi.input"], "sha256").hexdigest()
        except OSError as error:
            print(error)
            status = "400 Bad Request"
    start_response(status, [])
    return [text.encode()]
