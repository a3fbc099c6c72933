"""Records the request's path in both stores, and responds with a variable and their sizes."""

from pathlib import Path

from spin_sdk import http, key_value, sqlite, util, variables


class HttpHandler(http.Handler):
    """The component's export."""

    async def handle_request(self, request: http.Request) -> http.Response:
        """Handles one request."""
        with await key_value.open_default() as store:
            await store.set(request.uri, b"seen")
            keys = await util.collect(await store.get_keys())
        with await sqlite.Connection.open_default() as database:
            await query(database, "CREATE TABLE IF NOT EXISTS visits (path)")
            await query(database, "INSERT INTO visits VALUES (?)", request.uri)
            rows = await query(database, "SELECT path FROM visits")
        greeting = await variables.get("greeting")
        file = Path("/static/name").read_text(encoding="utf-8")
        text = f"{greeting} {file}: {len(keys)} keys, {rows} rows"
        return http.Response(200, {}, text.encode())


async def query(database: sqlite.Connection, statement: str, *texts: str) -> int:
    """Runs a statement and counts its rows."""
    values = [sqlite.Value_Text(text) for text in texts]
    _, rows, end = await database.execute(statement, values)
    return len(await util.collect((rows, end)))
