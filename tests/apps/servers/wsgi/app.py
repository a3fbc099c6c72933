import atexit
import hashlib
import secrets

WORKER = secrets.token_hex(8)
print("worker loaded")
atexit.register(print, "worker stopped")


def app(environ, start_response):
    status, text = "200 OK", WORKER
    if environ["PATH_INFO"] == "/refuse":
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
