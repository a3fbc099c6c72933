"""Takes the place of `ssl`, which libraries import to describe a connection. The host does the TLS of HTTPS."""

import enum
from typing import Any, NoReturn

OPENSSL_VERSION, OPENSSL_VERSION_INFO, OPENSSL_VERSION_NUMBER = "Skep", (0, 0, 0, 0, 0), 0
HAS_SNI = HAS_ALPN = HAS_NEVER_CHECK_COMMON_NAME = True
PROTOCOL_TLS, PROTOCOL_SSLv23, PROTOCOL_TLS_CLIENT, PROTOCOL_TLS_SERVER = 2, 2, 16, 17
OP_NO_COMPRESSION = OP_NO_TICKET = OP_NO_SSLv2 = OP_NO_SSLv3 = OP_NO_TLSv1 = OP_NO_TLSv1_1 = 0
VERIFY_X509_STRICT = VERIFY_X509_PARTIAL_CHAIN = 0
Purpose = enum.Enum("Purpose", "SERVER_AUTH CLIENT_AUTH")
TLSVersion = enum.IntEnum("TLSVersion", "MINIMUM_SUPPORTED TLSv1 TLSv1_1 TLSv1_2 TLSv1_3 MAXIMUM_SUPPORTED")
VerifyFlags = enum.IntFlag("VerifyFlags", {"VERIFY_DEFAULT": 0})
VerifyMode = enum.IntEnum("VerifyMode", {"CERT_NONE": 0, "CERT_OPTIONAL": 1, "CERT_REQUIRED": 2})
CERT_NONE, CERT_OPTIONAL, CERT_REQUIRED = list(VerifyMode)


class SSLError(OSError):
    pass


class SSLCertVerificationError(SSLError, ValueError):
    pass


CertificateError = SSLCertVerificationError
for name in ("SSLEOFError", "SSLSyscallError", "SSLWantReadError", "SSLWantWriteError", "SSLZeroReturnError"):
    globals()[name] = type(name, (SSLError,), {})
for name in ("MemoryBIO", "SSLObject", "SSLSession", "SSLSocket"):
    globals()[name] = type(name, (), {})


class SSLContext:
    check_hostname, verify_mode, post_handshake_auth = True, CERT_REQUIRED, None
    options = verify_flags = 0

    def __init__(self, protocol: int = PROTOCOL_TLS_CLIENT) -> None:
        self.protocol = protocol

    def load_verify_locations(self, cafile: Any = None, capath: Any = None, cadata: Any = None) -> None:
        if capath or cadata or (cafile and not str(cafile).endswith("/certifi/cacert.pem")):
            raise SSLError("an app cannot choose its certificate authorities; add them to the node's")

    def load_cert_chain(self, *args: Any, **options: Any) -> NoReturn:
        raise SSLError("client certificates are not supported on Skep")

    def wrap_socket(self, *args: Any, **options: Any) -> NoReturn:
        raise SSLError("TLS on sockets is not supported on Skep; use HTTPS through urllib, requests or httpx")

    def load_default_certs(self, *args: Any, **options: Any) -> None:
        """The host chooses."""

    wrap_bio = wrap_socket
    set_alpn_protocols = set_ciphers = set_default_verify_paths = load_default_certs


def create_default_context(purpose: Any = None, **locations: Any) -> SSLContext:
    context = SSLContext()
    context.load_verify_locations(**locations)
    return context


_create_default_https_context = _create_unverified_context = _create_stdlib_context = create_default_context
