"""The module `MySQLdb` of mysqlclient, from PyMySQL.

Unlike `pymysql.install_as_MySQLdb`, it loads no module twice, and takes mysqlclient's arguments with their defaults.
"""

# mypy: disable-error-code="import-untyped"
import sys
from typing import Any

import pymysql
from pymysql import *  # noqa: F403
from pymysql import connections, converters, cursors, err
from pymysql.constants import CLIENT, COMMAND, CR, ER, FIELD_TYPE, FLAG, SERVER_STATUS  # noqa: F401

from skep import names

# Django refuses the number that the project's own, older PyMySQL may state.
version_info, __version__ = (2, 2, 8, "final", 0), "2.2.8"
paramstyle, _exceptions = "format", err

_POSITIONAL = ("host", "user", "password", "database", "port", "unix_socket")
_RENAMED = {"passwd": "password", "db": "database"}
# For each `ssl_mode`, whether it checks the server's certificate, and its name.
_CHECKS = {"REQUIRED": (False, False), "VERIFY_CA": (True, False), "VERIFY_IDENTITY": (True, True)}


class _Cursor(cursors.Cursor):
    def execute(self, query: str | bytes, args: object = None) -> Any:
        encoding = self._get_db().encoding
        try:
            return super().execute(query if isinstance(query, str) else query.decode(encoding, "surrogateescape"), args)
        finally:
            # Django 2.2 decodes it.
            if isinstance(executed := vars(self).get("_executed"), str):
                self._executed = executed.encode(encoding, "surrogateescape")


class Connection(connections.Connection):
    def __init__(self, *arguments: object, **named: Any) -> None:
        options = {_RENAMED.get(name, name): value for name, value in named.items()}
        options.update(zip(_POSITIONAL[: len(arguments)], arguments, strict=True))
        options.setdefault("cursorclass", _Cursor)
        # PyMySQL would encode it as Latin-1.
        if isinstance(options.get("password"), str):
            options["password"] = options["password"].encode()
        if options.pop("multi_statements", True):
            options["client_flag"] = options.get("client_flag", 0) | CLIENT.MULTI_STATEMENTS
        # The server names the account's plugin, and compression changes no result.
        for name in ("auth_plugin", "compress"):
            options.pop(name, None)
        mode = (options.pop("ssl_mode", None) or "PREFERRED").upper()
        if mode == "DISABLED":
            options["ssl_disabled"] = True
        elif mode in _CHECKS:
            checks_certificate, checks_name = _CHECKS[mode]
            options["ssl"] = {**(options.get("ssl") or {}), "verify_mode": checks_certificate, "check_hostname": checks_name}
            if checks_certificate and not {"ca", "capath"} & set(options["ssl"]):
                raise err.NotSupportedError(f"ssl_mode={mode} needs a certificate authority; add `ssl={{'ca': FILE}}`")
        elif mode != "PREFERRED":
            raise err.NotSupportedError(f"ssl_mode is `{mode}`; it must be DISABLED, PREFERRED, {', '.join(_CHECKS)}")
        super().__init__(**options)

    def ping(self, reconnect: bool = False) -> None:
        """Older versions of PyMySQL reconnect by default, and so lose a transaction without an error."""
        super().ping(reconnect)

    def escape(self, value: object, mapping: object = None) -> Any:
        """Older versions of PyMySQL would expect a text from `escape_string`."""
        return f"'{self._escaped(value)}'" if isinstance(value, str) else super().escape(value, mapping)

    def escape_string(self, value: str | bytes) -> bytes:
        text = value if isinstance(value, str) else value.decode(self.encoding, "surrogateescape")
        return self._escaped(text).encode(self.encoding, "surrogateescape")

    def _escaped(self, text: str) -> str:
        has_no_backslashes = self.server_status & SERVER_STATUS.SERVER_STATUS_NO_BACKSLASH_ESCAPES
        return text.replace("'", "''") if has_no_backslashes else converters.escape_string(text)


def escape_string(value: str | bytes) -> Any:
    text = value if isinstance(value, str) else value.decode(errors="surrogateescape")
    return converters.escape_string(text).encode(errors="surrogateescape")


Connect = connect = Connection
# The import system looks there before it searches a package.
sys.modules.update({__name__ + name[7:]: it for name, it in list(sys.modules.items()) if name.startswith("pymysql.")})
sys.modules[f"{__name__}._exceptions"] = err
constants, times = pymysql.constants, pymysql.times
names.publish(__name__, older=("escape_string",))
