"""An HTTP server. Import modules at the top level: only those are built into the component."""

import os
import socket
import traceback
from http.server import BaseHTTPRequestHandler
from socketserver import BaseServer

ADDRESS = ("0.0.0.0", 8080)


class Handler(BaseHTTPRequestHandler):
    """Handles one request."""

    # Components have no threads, so an idle connection delays the others for this many seconds.
    timeout = 2

    def do_GET(self) -> None:
        greeting = os.environ.get("GREETING", "Hello from Python")
        body = f"{greeting}\n".encode()
        self.send_response(200)
        self.send_header("Content-Type", "text/plain; charset=utf-8")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class Run:
    """The entry point that wit/world.wit exports."""

    def run(self) -> None:
        server = BaseServer(ADDRESS, Handler)
        listener = socket.create_server(ADDRESS)
        while True:
            try:
                connection, client = listener.accept()
            except OSError:
                return  # Skep closes the listener to stop the task.
            with connection:
                try:
                    server.finish_request(connection, client)
                except Exception:
                    traceback.print_exc()
