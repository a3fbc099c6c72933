"""Responds to `/wait` after a second, as if it had called a slow service, and else at once."""

from spin_sdk import http
from spin_sdk.wit.imports import wasi_clocks_monotonic_clock_0_3_0 as clock

SECOND = 1_000_000_000


class HttpHandler(http.Handler):
    """The component's export."""

    async def handle_request(self, request: http.Request) -> http.Response:
        """Handles one request."""
        if request.uri.endswith("/wait"):
            await clock.wait_for(SECOND)
        return http.Response(200, {}, b"done\n")
