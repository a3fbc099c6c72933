"""A WSGI app that keeps its connection to the upstream `api`."""

import time
from http.client import HTTPConnection
from wsgiref.types import StartResponse, WSGIEnvironment

connection = HTTPConnection("api")


def app(environ: WSGIEnvironment, start_response: StartResponse) -> list[bytes]:
    body = b"home"
    if environ["PATH_INFO"] == "/ask":
        connection.request("GET", "/")
        print("asking", flush=True)
        body = connection.getresponse().read()
    elif environ["PATH_INFO"] == "/sleep":
        print("sleeping", flush=True)
        time.sleep(3600)
    start_response("200 OK", [])
    return [body]
