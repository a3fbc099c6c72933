"""Uses `ssl` against ../server.py, and prints "ok". `HOST` and `PORTS` name the server."""

import asyncio
import http.client
import imaplib
import os
import select
import smtplib
import socket
import ssl
import urllib.request

HOST = os.environ["HOST"]
SMTP, SMTPS, IMAP, HTTPS, DENIED = map(int, os.environ["PORTS"].split(","))
DATA = bytes(range(256)) * 4096


def trusting() -> ssl.SSLContext:
    return ssl.create_default_context(cafile="ca.pem")


def identified() -> ssl.SSLContext:
    context = trusting()
    context.load_cert_chain("client.pem", "client.key")
    context.set_alpn_protocols(["h2", "smtp"])
    return context


def connect(context: ssl.SSLContext, name: str | None = HOST) -> ssl.SSLSocket:
    peer = context.wrap_socket(socket.create_connection((HOST, SMTPS), 60), server_hostname=name)
    assert peer.recv(100) == b"220 ready\r\n"
    return peer


def who(peer: socket.socket) -> str:
    peer.sendall(b"WHO\r\n")
    return peer.recv(100).decode()[4:-2]


def fails(kind: type[Exception], text: str, action, *args, **options) -> Exception:
    try:
        action(*args, **options)
    except kind as error:
        assert text in str(error), error
        return error
    raise AssertionError(f"no {kind.__name__} with {text!r}")


def check_mail() -> None:
    with smtplib.SMTP(HOST, SMTP, timeout=60) as client:
        assert client.docmd("WHO") == (250, b"plain")
        client.starttls(context=identified())
        assert client.docmd("WHO") == (250, b"smtp ann TLSv1.3")
    # Without a context, these libraries verify nothing.
    with smtplib.SMTP_SSL(HOST, SMTPS) as client:
        assert client.docmd("WHO") == (250, b"None None TLSv1.3")
        assert client.sock.getpeercert() == {}
    mailbox = imaplib.IMAP4(HOST, IMAP)
    mailbox.starttls(identified())
    assert mailbox.noop() == ("OK", [b"smtp ann TLSv1.3"])
    mailbox.shutdown()


def check_verification() -> None:
    error = fails(ssl.SSLCertVerificationError, "CERTIFICATE_VERIFY_FAILED", connect, ssl.create_default_context())
    assert error.verify_code == 19
    assert fails(ssl.SSLCertVerificationError, "other.test", connect, trusting(), "other.test").verify_code == 62
    lenient = trusting()
    lenient.check_hostname = False
    connect(lenient, None).close()
    with open("ca.pem") as file:
        pem = file.read()
    for data in (pem, ssl.PEM_cert_to_DER_cert(pem)):
        connect(ssl.create_default_context(cadata=data)).close()
    pinned = ssl.create_default_context(cafile="server.pem")
    connect(pinned).close()
    pinned.verify_flags &= ~ssl.VERIFY_X509_PARTIAL_CHAIN
    assert fails(ssl.SSLCertVerificationError, "CERTIFICATE_VERIFY_FAILED", connect, pinned).verify_code == 19
    fails(ssl.SSLError, "", ssl.create_default_context, cadata="text")
    fails(FileNotFoundError, "", ssl.create_default_context, cafile="missing.pem")
    fails(ssl.SSLError, "", trusting().load_cert_chain, "client.pem", "server.key")


def check_details() -> None:
    context = identified()
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    context.set_ciphers("ECDHE+AES128+AESGCM")
    with connect(context) as peer:
        assert who(peer) == "smtp ann TLSv1.2"
        assert (peer.version(), peer.selected_alpn_protocol()) == ("TLSv1.2", "smtp")
        assert peer.cipher() == ("ECDHE-ECDSA-AES128-GCM-SHA256", "TLSv1.2", 128)
        certificate = peer.getpeercert()
        assert certificate["subjectAltName"] == (("DNS", HOST),), certificate
        assert certificate["issuer"] == ((("commonName", "authority"),),), certificate
        assert certificate["notBefore"] == "Jan  1 00:00:00 1975 GMT", certificate
        with open("server.pem") as file:
            assert peer.getpeercert(True) == ssl.PEM_cert_to_DER_cert(file.read())


def check_transfers() -> None:
    # This one connects after it is wrapped.
    with trusting().wrap_socket(socket.socket(), server_hostname=HOST) as peer:
        peer.connect((HOST, SMTPS))
        assert peer.recv(4) == b"220 " and peer.pending() == 7 and peer.recv(100) == b"ready\r\n"
        peer.settimeout(0.01)
        fails(TimeoutError, "", peer.recv, 1)
        peer.setblocking(False)
        fails(ssl.SSLWantReadError, "", peer.recv, 1)
        rest = memoryview(b"ECHO %d\r\n" % len(DATA) + DATA)
        while rest:
            try:
                rest = rest[peer.send(rest) :]
            except ssl.SSLWantWriteError:
                select.select([], [peer], [])
        peer.settimeout(60)
        with peer.makefile("rb") as stream:
            assert stream.read(len(DATA)) == DATA
        peer.sendall(b"PLAIN\r\n")
        assert who(peer.unwrap()) == "plain"
    with connect(trusting()) as peer:
        peer.suppress_ragged_eofs = False
        peer.sendall(b"CUT\r\n")
        fails(ssl.SSLEOFError, "", peer.recv, 1)


async def check_asyncio() -> None:
    for port in (SMTP, SMTPS):
        reader, writer = await asyncio.open_connection(HOST, port, ssl=identified() if port == SMTPS else None)
        await reader.readline()
        if port == SMTP:
            writer.write(b"STARTTLS\r\n")
            await reader.readline()
            await writer.start_tls(identified(), server_hostname=HOST)
        writer.write(b"ECHO %d\r\n%bWHO\r\nQUIT\r\n" % (len(DATA), DATA))
        assert await reader.read() == DATA + b"250 smtp ann TLSv1.3\r\n221 bye\r\n"
        writer.close()
        await writer.wait_closed()


def check_https() -> None:
    url = f"https://{HOST}:{HTTPS}/"
    assert urllib.request.urlopen(url, context=identified()).read() == b"smtp ann TLSv1.3"
    connection = http.client.HTTPSConnection(HOST, HTTPS, context=ssl._create_unverified_context())
    connection.request("GET", "/")
    assert connection.getresponse().read() == b"None None TLSv1.3"
    fails(OSError, "", urllib.request.urlopen, url)

    class Pinning(ssl.SSLContext):
        def wrap_socket(self, *args: object, **options: object) -> ssl.SSLSocket:
            raise ssl.SSLError("the pin differs")

    pinning = Pinning(ssl.PROTOCOL_TLS_CLIENT)
    pinning.load_default_certs()
    fails(ssl.SSLError, "the pin differs", http.client.HTTPSConnection(HOST, HTTPS, context=pinning).connect)


def check_limits() -> None:
    fails(PermissionError, "", socket.create_connection, (HOST, DENIED))
    context, buffers = trusting(), (ssl.MemoryBIO(), ssl.MemoryBIO())
    context.check_hostname = False
    fails(ssl.SSLError, "server's side", context.wrap_bio, *buffers, server_side=True)
    fails(ssl.SSLError, "verify_flags", setattr, context, "verify_flags", ssl.VERIFY_CRL_CHECK_LEAF)
    fails(ssl.SSLError, "RC4", context.set_ciphers, "RC4")
    fails(ssl.SSLError, "set_ecdh_curve", context.set_ecdh_curve, "prime256v1")


def app(environ, start_response):
    for check in (check_mail, check_verification, check_details, check_transfers, check_https, check_limits):
        check()
    asyncio.run(check_asyncio())
    start_response("200 OK", [])
    return [b"ok"]


if __name__ == "__main__":
    print(app({}, lambda *head: None)[0].decode())
