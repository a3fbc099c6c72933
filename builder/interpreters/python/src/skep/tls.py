"""Takes the place of `_ssl`, below CPython's own `ssl`. The host does the cryptography, for clients only."""

import base64
import importlib
import os
import re
import sys
from pathlib import Path
from typing import Any, NoReturn

from skep_wit.imports import skep_tls_client_0_1_0 as host

from . import names
from .tls_session import (  # noqa: F401 (`ssl` imports these names)
    ROOTS_ONLY, MemoryBIO, Session, SSLCertVerificationError, SSLEOFError, SSLError, SSLSyscallError, SSLWantReadError,
    SSLWantWriteError, SSLZeroReturnError, start, unsupported,
)  # fmt: skip

OPENSSL_VERSION, OPENSSL_VERSION_NUMBER = "Skep", 0
OPENSSL_VERSION_INFO = _OPENSSL_API_VERSION = (0, 0, 0, 0, 0)
_DEFAULT_CIPHERS = "DEFAULT"
HAS_SNI = HAS_ECDH = HAS_ALPN = HAS_TLSv1_2 = HAS_TLSv1_3 = True
HAS_NPN = HAS_PHA = HAS_PSK = HAS_SSLv2 = HAS_SSLv3 = HAS_TLSv1 = HAS_TLSv1_1 = False
PROTOCOL_TLS, PROTOCOL_TLSv1, PROTOCOL_TLSv1_1, PROTOCOL_TLSv1_2 = 2, 3, 4, 5
PROTOCOL_TLS_CLIENT, PROTOCOL_TLS_SERVER = 16, 17
PROTO_MINIMUM_SUPPORTED, PROTO_MAXIMUM_SUPPORTED = -2, -1
PROTO_SSLv3, PROTO_TLSv1, PROTO_TLSv1_1, PROTO_TLSv1_2, PROTO_TLSv1_3 = range(0x300, 0x305)
CERT_NONE, CERT_OPTIONAL, CERT_REQUIRED = range(3)
ENCODING_PEM, ENCODING_DER = 1, 2
HOSTFLAG_NEVER_CHECK_SUBJECT = 0x20
SSL_ERROR_SSL, SSL_ERROR_WANT_READ, SSL_ERROR_WANT_WRITE, SSL_ERROR_WANT_X509_LOOKUP = range(1, 5)
SSL_ERROR_SYSCALL, SSL_ERROR_ZERO_RETURN, SSL_ERROR_WANT_CONNECT, SSL_ERROR_EOF = range(5, 9)
VERIFY_DEFAULT, VERIFY_CRL_CHECK_LEAF, VERIFY_CRL_CHECK_CHAIN, VERIFY_X509_STRICT = 0, 0x4, 0xC, 0x20
VERIFY_ALLOW_PROXY_CERTS, VERIFY_X509_TRUSTED_FIRST, VERIFY_X509_PARTIAL_CHAIN = 0x40, 0x8000, 0x80000
OP_NO_TLSv1_2, OP_NO_TLSv1_3, OP_IGNORE_UNEXPECTED_EOF = 1 << 27, 1 << 29, 1 << 7
# The host always behaves as these ask.
OP_NO_SSLv2, OP_NO_SSLv3, OP_NO_TLSv1, OP_NO_TLSv1_1 = 0, 1 << 25, 1 << 26, 1 << 28
OP_NO_TICKET, OP_NO_COMPRESSION, OP_NO_RENEGOTIATION = 1 << 14, 1 << 17, 1 << 30
OP_ALL, OP_LEGACY_SERVER_CONNECT, OP_ENABLE_MIDDLEBOX_COMPAT = 0x80000050, 1 << 2, 1 << 20
OP_SINGLE_DH_USE, OP_SINGLE_ECDH_USE, OP_CIPHER_SERVER_PREFERENCE = 0, 0, 1 << 22

# An image lacks these. They stand for the node's authorities, as does certifi's file.
SYSTEM_AUTHORITIES = {
    "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/ca-bundle.pem", "/etc/ssl/cert.pem", "/etc/ssl/certs",
    "/etc/ssl/certs/ca-certificates.crt",
}  # fmt: skip
PURPOSES = [
    (129, "serverAuth", "TLS Web Server Authentication", "1.3.6.1.5.5.7.3.1"),
    (130, "clientAuth", "TLS Web Client Authentication", "1.3.6.1.5.5.7.3.2"),
]
RAND_bytes = os.urandom


class SSLSession:
    """Sessions are never resumed, so there is no instance."""


def install() -> None:
    """Runs before the standard library is preloaded. Only asyncio and `http.client` have looked for `ssl` by then."""
    names.publish("_ssl", sys.modules[__name__])
    ssl = importlib.import_module("ssl")
    vars(ssl)["CHANNEL_BINDING_TYPES"].clear()
    importlib.reload(importlib.import_module("asyncio.sslproto"))
    for name in ("asyncio.base_events", "asyncio.selector_events"):
        vars(importlib.import_module(name)).update(ssl=ssl)


def txt2obj(text: Any, name: bool = False) -> tuple[int, str, str, str]:
    for purpose in PURPOSES:
        if text in purpose:
            return purpose
    raise ValueError(f"unknown object '{text}'")


nid2obj = txt2obj


def RAND_status() -> bool:
    return True


def RAND_add(data: Any, entropy: float) -> None:
    """The host's generator needs no seed."""


def get_default_verify_paths() -> tuple[str, str, str, str]:
    return "SSL_CERT_FILE", "/etc/ssl/cert.pem", "SSL_CERT_DIR", "/etc/ssl/certs"


def names_node_authorities(path: Any) -> bool:
    path = os.fsdecode(path)
    return path.endswith("/certifi/cacert.pem") or (path.rstrip("/") in SYSTEM_AUTHORITIES and not os.path.exists(path))


def to_pem(der: bytes) -> bytes:
    """Converts certificates that follow each other. Each is a sequence whose length has two bytes."""
    pem = b""
    while der:
        size = 4 + int.from_bytes(der[2:4], "big") if der.startswith(b"\x30\x82") else len(der)
        pem += b"-----BEGIN CERTIFICATE-----\n%b-----END CERTIFICATE-----\n" % base64.encodebytes(der[:size])
        der = der[size:]
    return pem


class Setting:
    """An attribute with a `__set__`, which `ssl.SSLContext` calls from its own properties."""

    def __init__(self, default: Any) -> None:
        self.default = default

    def __set_name__(self, owner: type, name: str) -> None:
        self.name = name

    def __get__(self, context: Any, owner: Any = None) -> Any:
        return self if context is None else context._values.get(self.name, self.default)

    def __set__(self, context: Any, value: Any) -> None:
        context._check(self.name, value)
        context._values[self.name] = value
        if self.name == "check_hostname" and value and context.verify_mode == CERT_NONE:
            context._values["verify_mode"] = CERT_REQUIRED


class _SSLContext:
    """A method that takes a setting starts a session with it, so that the host refuses an invalid one at once."""

    check_hostname, verify_mode, verify_flags = Setting(False), Setting(CERT_NONE), Setting(VERIFY_X509_TRUSTED_FIRST)
    minimum_version, maximum_version = Setting(PROTO_TLSv1_2), Setting(PROTO_MAXIMUM_SUPPORTED)
    options = Setting(OP_ALL | OP_NO_SSLv3 | OP_NO_COMPRESSION | OP_ENABLE_MIDDLEBOX_COMPAT)
    protocol, _host_flags = Setting(PROTOCOL_TLS), Setting(0)
    # Libraries take `None` to mean that the feature is missing.
    post_handshake_auth, keylog_filename = Setting(None), Setting(None)
    sni_callback, _msg_callback = Setting(None), Setting(None)

    _values: dict[str, Any]
    _trusts_node = False
    _authorities: bytes | None = None
    _identity: Any = None
    _protocols: tuple[bytes, ...] = ()
    _ciphers: str | None = None

    def __new__(cls, protocol: int) -> Any:
        if protocol not in (*range(PROTOCOL_TLS, PROTOCOL_TLSv1_2 + 1), PROTOCOL_TLS_CLIENT, PROTOCOL_TLS_SERVER):
            raise ValueError(f"invalid or unsupported protocol version {protocol}")
        self = super().__new__(cls)
        self._values = {"protocol": protocol}
        if protocol == PROTOCOL_TLS_CLIENT:
            self._values.update(check_hostname=True, verify_mode=CERT_REQUIRED)
        elif PROTOCOL_TLSv1 <= protocol <= PROTOCOL_TLSv1_2:
            self._values.update(maximum_version=protocol - PROTOCOL_TLSv1 + PROTO_TLSv1)
        return self

    def __init__(self, *args: Any, **options: Any) -> None:
        """`__new__` has used the arguments."""

    def _check(self, name: str, value: Any) -> None:
        if name == "verify_mode" and value not in (CERT_NONE, CERT_OPTIONAL, CERT_REQUIRED):
            raise ValueError("invalid value for verify_mode")
        if name == "verify_mode" and value == CERT_NONE and self.check_hostname:
            raise ValueError("Cannot set verify_mode to CERT_NONE when check_hostname is enabled.")
        if name == "verify_flags" and value & (VERIFY_CRL_CHECK_CHAIN | VERIFY_ALLOW_PROXY_CERTS):
            unsupported("`verify_flags` for revocation lists or proxy certificates")
        if name == "post_handshake_auth" and value:
            # As in a CPython that lacks it, for which libraries are prepared.
            raise AttributeError("`post_handshake_auth` is not supported on Skep")
        if name in ("keylog_filename", "sni_callback", "_msg_callback") and value:
            unsupported(f"`{name}`")

    def set_default_verify_paths(self) -> None:
        file, directory = os.environ.get("SSL_CERT_FILE"), os.environ.get("SSL_CERT_DIR")
        if file or directory:
            self.load_verify_locations(file or None, directory or None)
        else:
            self._trusts_node = True

    def load_verify_locations(self, cafile: Any = None, capath: Any = None, cadata: Any = None) -> None:
        if cafile is None and capath is None and cadata is None:
            raise TypeError("cafile, capath and cadata cannot be all omitted")
        parts = []
        if cadata is not None:
            parts.append(cadata.encode() if isinstance(cadata, str) else to_pem(bytes(cadata)))
        for path in (cafile, capath):
            if path is None:
                continue
            if names_node_authorities(path):
                self._trusts_node = True
            elif path is cafile:
                parts.append(Path(os.fsdecode(path)).read_bytes())
            else:
                files = Path(os.fsdecode(path)).iterdir()
                parts += [file.read_bytes() for file in files if re.fullmatch(r"[0-9a-f]{8}\.\d+", file.name)]
        if parts:
            pem = b"\n".join(parts)
            start(authorities=pem)
            self._authorities = b"\n".join([self._authorities or b"", pem])

    def load_cert_chain(self, certfile: Any, keyfile: Any = None, password: Any = None) -> None:
        """Only an encrypted key would use `password`, and the host refuses that."""
        chain, key = (Path(os.fsdecode(path)).read_bytes() for path in (certfile, keyfile or certfile))
        start(identity=host.Identity(chain, key))
        self._identity = host.Identity(chain, key)

    def set_ciphers(self, ciphers: str) -> None:
        start(ciphers=ciphers)
        self._ciphers = ciphers

    def _set_alpn_protocols(self, encoded: bytes) -> None:
        self._protocols = ()
        while encoded:
            self._protocols += (bytes(encoded[1 : 1 + encoded[0]]),)
            encoded = encoded[1 + encoded[0] :]

    def _versions(self) -> list[Any]:
        lowest = PROTO_TLSv1_3 if self.minimum_version == PROTO_MAXIMUM_SUPPORTED else self.minimum_version
        ends = {PROTO_MINIMUM_SUPPORTED: PROTO_TLSv1_2, PROTO_MAXIMUM_SUPPORTED: PROTO_TLSv1_3}
        highest = ends.get(self.maximum_version, self.maximum_version)
        known = [(host.Version.TLS12, PROTO_TLSv1_2, OP_NO_TLSv1_2), (host.Version.TLS13, PROTO_TLSv1_3, OP_NO_TLSv1_3)]
        return [version for version, number, off in known if lowest <= number <= highest and not self.options & off]

    def _start(self, server_side: bool, server_hostname: str | None, session: Any) -> Any:
        if server_side or self.protocol == PROTOCOL_TLS_SERVER:
            unsupported("the server's side of TLS", "publish the service through a route, which has a certificate")
        if session is not None:
            unsupported("resuming a TLS `session`")
        if not (versions := self._versions()):
            unsupported("a context that allows neither TLS 1.2 nor TLS 1.3")
        verifies, name_check = self.verify_mode != CERT_NONE, host.NameCheck.OFF
        if self.check_hostname:
            is_strict = self._host_flags & HOSTFLAG_NEVER_CHECK_SUBJECT
            name_check = host.NameCheck.ALTERNATIVE_NAMES if is_strict else host.NameCheck.COMMON_NAME
        heading = b"" if self.verify_flags & VERIFY_X509_PARTIAL_CHAIN else ROOTS_ONLY
        return start(
            server_name=server_hostname,
            node_authorities=verifies and self._trusts_node,
            authorities=self._authorities and heading + self._authorities,
            verification=host.Verification.REQUIRED if verifies else host.Verification.REPORTED,
            name_check=name_check,
            identity=self._identity,
            protocols=list(self._protocols),
            minimum_version=versions[0],
            maximum_version=versions[-1],
            ciphers=self._ciphers,
        )

    def _wrap_socket(
        self, sock: Any, server_side: bool, server_hostname: str | None, *, owner: Any = None, session: Any = None
    ) -> Session:
        return Session(self, self._start(server_side, server_hostname, session), server_hostname, sock=sock)

    def _wrap_bio(
        self,
        incoming: MemoryBIO,
        outgoing: MemoryBIO,
        server_side: bool,
        server_hostname: str | None = None,
        *,
        owner: Any = None,
        session: Any = None,
    ) -> Session:
        started = self._start(server_side, server_hostname, session)
        return Session(self, started, server_hostname, buffers=(incoming, outgoing))

    def _ignores_truncation(self) -> bool:
        return bool(self.options & OP_IGNORE_UNEXPECTED_EOF)


def refuse(method: str) -> None:
    def refused(self: Any, *args: Any, **options: Any) -> NoReturn:
        unsupported(f"`SSLContext.{method}`")

    setattr(_SSLContext, method, refused)


for missing in (
    "cert_store_stats", "get_ca_certs", "get_ciphers", "load_dh_params", "session_stats", "set_ecdh_curve",
    "set_psk_client_callback", "set_psk_server_callback",
):  # fmt: skip
    refuse(missing)
