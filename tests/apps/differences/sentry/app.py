"""Receives Sentry's events and responds with them. As a command, it reports one and prints its ID."""

import gzip

received = []


def app(environ, start_response):
    if body := environ["wsgi.input"].read():
        received.append(gzip.decompress(body))
    start_response("200 OK", [])
    return received


if __name__ == "__main__":
    import sentry_sdk

    sentry_sdk.init("http://key@sentry/1")
    print(sentry_sdk.capture_exception(ValueError("reported")))
