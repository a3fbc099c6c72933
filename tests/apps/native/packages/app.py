"""Uses the recipes that the arguments name, or those of requirements.txt, and prints "ok".

Each recipe has a function `check_SOURCE`. The expected hashes are those of the packages' own wheels.
"""

import asyncio
import contextlib
import datetime
import io
import random
import sys
import tempfile
import unittest
import uuid
from importlib import metadata

# These are not in requirements.txt.
DRIVERS = ("asyncpg", "psycopg2", "psycopg_c")

raises = unittest.TestCase().assertRaises


def app(environ, start_response):
    raise NotImplementedError("this image only runs commands")


def check_pillow():
    from PIL import Image, ImageDraw, ImageFilter, ImageOps

    def encoded(image, kind, **options):
        image.save(file := io.BytesIO(), kind, **options)
        return file.getvalue()

    def decoded(data):
        return Image.open(io.BytesIO(data)).convert("RGB")

    assert metadata.version("pillow") == Image.__version__
    image = Image.new("RGB", (200, 100), (200, 40, 40))
    ImageDraw.Draw(image).ellipse((80, 30, 120, 70), "blue")
    ImageDraw.Draw(image).text((100, 80), "bees")
    image = ImageOps.fit(image.filter(ImageFilter.GaussianBlur(1)), (64, 64), Image.LANCZOS)
    for kind, options in [("PNG", {}), ("GIF", {}), ("WEBP", {}), ("JPEG", {}), ("JPEG", {"progressive": True})]:
        corner = decoded(encoded(image, kind, **options)).getpixel((2, 2))
        assert all(abs(found - wanted) < 8 for found, wanted in zip(corner, (200, 40, 40))), (kind, corner)
    jpeg = encoded(image, "JPEG")
    # libjpeg reports both with `longjmp`: a quantisation table that does not exist, and a picture that is too wide.
    raises(OSError, decoded, jpeg.replace(b"\x01\x22\x00", b"\x01\x22\x03"))
    raises(OSError, encoded, Image.new("L", (70_000, 1)), "JPEG")
    chance = random.Random(1)
    for _ in range(500):
        damaged = bytearray(jpeg)
        damaged[chance.randrange(170, len(jpeg))] = chance.randrange(256)
        with contextlib.suppress(OSError):
            decoded(damaged)
    assert decoded(jpeg).size == (64, 64)


def check_bcrypt():
    import bcrypt

    assert (
        bcrypt.hashpw(b"key", b"$2b$04$" + b"a" * 21 + b"e")
        == b"$2b$04$aaaaaaaaaaaaaaaaaaaaaemZQJgw6Hf9sByxAzxZF6voWXrlW8q4K"
    )
    assert bcrypt.gensalt() != bcrypt.gensalt()


def check_argon2_cffi_bindings():
    import argon2

    assert (
        argon2.low_level.hash_secret_raw(b"key", b"saltsalt", 2, 64, 4, 8, argon2.Type.ID).hex() == "aac5b73faf041945"
    )
    hasher = argon2.PasswordHasher(memory_cost=1024)
    assert hasher.verify(stored := hasher.hash("key"), "key")
    raises(argon2.exceptions.VerifyMismatchError, hasher.verify, stored, "other")
    raises(argon2.exceptions.HashingError, hasher.hash, "key", salt=b"short")


def check_pydantic_core():
    import pydantic

    order = pydantic.create_model("Order", count=(int, ...), link=(pydantic.HttpUrl, ...))
    assert order.model_validate_json('{"count": "2", "link": "http://a.test"}').count == 2
    raises(pydantic.ValidationError, order, count="many", link="")


def check_rpds_py():
    import jsonschema
    import rpds

    assert rpds.HashTrieMap({"a": 1}).insert("b", 2)["b"] == 2
    schema = {"items": {"$ref": "#/$defs/count"}, "$defs": {"count": {"type": "integer"}}}
    jsonschema.validate([1], schema)
    raises(jsonschema.ValidationError, jsonschema.validate, ["1"], schema)


def check_cryptography():
    import jwt
    from cryptography import x509
    from cryptography.exceptions import InvalidTag
    from cryptography.fernet import Fernet
    from cryptography.hazmat.bindings.openssl.binding import Binding
    from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

    def new_key():
        return ec.generate_private_key(ec.SECP256R1())

    # RFC 8032's first test, and the first of GCM's specification.
    seed = bytes.fromhex("9d61b19deffd5a60ba844af492ec2cc44449c5697b326919703bac031cae7f60")
    assert ed25519.Ed25519PrivateKey.from_private_bytes(seed).sign(b"").hex().startswith("e5564300c360ac729086e2cc")
    assert AESGCM(bytes(16)).encrypt(bytes(12), b"", None).hex() == "58e2fccefa7e3061367f1d57a4e7455a"
    raises(InvalidTag, AESGCM(bytes(16)).decrypt, bytes(12), bytes(16), None)
    fernet = Fernet(Fernet.generate_key())
    assert fernet.decrypt(fernet.encrypt(b"bees")) == b"bees"
    for algorithm, key in [("RS256", rsa.generate_private_key(65537, 2048)), ("ES256", new_key())]:
        token = jwt.encode({"sub": "ann"}, key, algorithm)
        assert jwt.decode(token, key.public_key(), [algorithm]) == {"sub": "ann"}
    raises(jwt.InvalidSignatureError, jwt.decode, token, new_key().public_key(), ["ES256"])
    raises(ValueError, x509.load_der_x509_certificate, b"\x30\x00")
    assert Binding().ffi.string(Binding().lib.OpenSSL_version(0)).startswith(b"OpenSSL ")


def check_cffi():
    import _cffi_backend

    ffi = _cffi_backend.FFI()
    assert list(ffi.new("long long[]", [1, 2**40])) == [1, 2**40]
    assert ffi.string(ffi.new("char[]", b"bees")) == b"bees"
    raises(OverflowError, ffi.new, "short *", 2**20)
    raises(NotImplementedError, ffi.callback, "int(int)", abs)
    raises(OSError, ffi.dlopen, "c")


def check_lxml():
    from lxml import etree, html, objectify

    tree = etree.fromstring('<?xml version="1.0" encoding="cp1252"?><a><b>€</b><b>2</b></a>'.encode("cp1252"))
    assert tree.xpath("//b/text()") == ["€", "2"]
    assert etree.tostring(etree.XML("<a>Ω€</a>"), encoding="iso-8859-15").endswith(b"<a>&#937;\xa4</a>")
    assert etree.fromstring(etree.tostring(etree.XML("<a>蜂</a>"), encoding="shift_jis")).text == "蜂"
    sheet = """<stylesheet version="1.0" xmlns="http://www.w3.org/1999/XSL/Transform"><output method="text"/>
        <template match="/"><value-of select="count(//b)"/></template></stylesheet>"""
    assert str(etree.XSLT(etree.XML(sheet))(tree)) == "2"
    assert html.fromstring("<p>one<p>two").text_content() == "onetwo"
    assert objectify.fromstring("<a><b>2</b></a>").b + 1 == 3
    raises(etree.XMLSyntaxError, etree.fromstring, "<a>" * 100_000)
    assert tree.xpath("1+" * 2000 + "1") == 2001
    raises(etree.XPathEvalError, tree.xpath, "1+" * 10_000 + "1")
    deep = etree.XML(text := b"<a>" * 2000 + b"</a>" * 2000, etree.XMLParser(huge_tree=True))
    assert etree.tostring(deep, method="c14n") == text
    elements = [deep]
    for _ in range(20_000):
        elements.append(etree.SubElement(elements[-1], "a"))
    raises(etree.C14NError, etree.tostring, deep, method="c14n")


def check_brotli():
    import brotli

    compresses(brotli)


def check_brotlicffi():
    import brotlicffi

    compresses(brotlicffi)


def compresses(brotli):
    text = b"bees " * 1000
    assert brotli.decompress(bytes.fromhex("1b8713f8a541c4cae6c46b5140cf028035")) == brotli.decompress(brotli.compress(text)) == text
    raises(brotli.error, brotli.decompress, b"bees")


def check_msgspec():
    import msgspec

    order = msgspec.defstruct("Order", [("count", int)])
    assert msgspec.json.decode(b'{"count": 9007199254740993}', type=order).count == 2**53 + 1
    raises(msgspec.ValidationError, msgspec.json.decode, b'{"count": ""}', type=order)
    raises(RecursionError, msgspec.json.decode, b"[" * 1_000_000)


def check_jiter():
    import jiter

    assert jiter.from_json(b'{"a": [1, "b', partial_mode="trailing-strings") == {"a": [1, "b"]}


def check_regex():
    import regex

    assert regex.findall(r"\p{Greek}+", "a βγ") == ["βγ"]


def check_nh3():
    import nh3

    assert nh3.clean('<b onclick="a()">蜂<script>b()</script>') == "<b>蜂</b>"
    assert nh3.clean('<a href="javascript:a()">a</a>', link_rel=None) == "<a>a</a>"
    assert nh3.clean('<img alt="a">', attribute_filter=lambda tag, name, value: value.upper()) == '<img alt="A">'
    assert nh3.clean("<span>" * 20_000).count("</span>") == 20_000


def converts_json(json):
    value = {"蜂": [-(2**63), 2**64 - 1, 2**32, -1, 0.1, 1e300, None, True, "é🐝\n" * 30_000, "", [], {}]}
    assert json.loads(json.dumps(value)) == value
    assert json.loads("[" * 1000 + "]" * 1000)
    for text in ("{", "[" * 100_000 + "]" * 100_000):
        raises(json.JSONDecodeError, json.loads, text)
    value["cycle"] = value
    raises((TypeError, OverflowError), json.dumps, value)


def check_orjson():
    import orjson

    converts_json(orjson)
    value = {2**40: datetime.datetime(2040, 1, 2, tzinfo=datetime.UTC), "a": uuid.UUID(int=1), "b": {1}}
    text = b'{"1099511627776":"2040-01-02T00:00:00+00:00","a":"00000000-0000-0000-0000-000000000001","b":[1]}'
    assert orjson.dumps(value, default=list, option=orjson.OPT_NON_STR_KEYS) == text
    assert orjson.dumps([orjson.Fragment("{}")]) == b"[{}]"


def check_ujson():
    import ujson

    converts_json(ujson)
    ujson.dump([2**70, float("inf")], file := io.StringIO())
    assert file.getvalue() == "[1180591620717411303424,Infinity]"


def check_uuid_utils():
    import uuid_utils

    assert uuid_utils.uuid5(uuid_utils.NAMESPACE_DNS, "a.test").int == uuid.uuid5(uuid.NAMESPACE_DNS, "a.test").int
    assert uuid_utils.uuid4() != uuid_utils.uuid4() and uuid_utils.uuid1().version == 1
    assert abs(uuid_utils.uuid7().timestamp / 1000 - datetime.datetime.now(datetime.UTC).timestamp()) < 600


def check_xxhash():
    import xxhash

    assert (xxhash.xxh32_intdigest(b"bees"), xxhash.xxh64(b"bees", seed=2**40).hexdigest()) == (2687228713, "5d1d4e7637563f75")
    assert xxhash.xxh3_128(b"bees" * 100_000).hexdigest() == "dbfd1308422eb678486b6cd54e028c02"


def check_mmh3():
    import mmh3

    assert (mmh3.hash("foo"), mmh3.hash("foo", signed=False), mmh3.hash("foo", 2**32 - 1)) == (-156908512, 4138058784, 1844504349)
    assert mmh3.hash64("bees") == (-4953532111081326698, 7191056117966745324)
    assert mmh3.mmh3_x64_128(b"bees").uintdigest() == mmh3.hash128("bees")


def check_lz4():
    from lz4 import block, frame

    text = b"bees " * 100_000
    assert frame.decompress(frame.compress(text, compression_level=12, content_checksum=True)) == text
    assert block.decompress(block.compress(text, mode="high_compression")) == text
    assert block.compress(text[:50]).hex() == "320000005f6265657320050015506265657320"
    raises(RuntimeError, frame.decompress, text)


def check_zstandard():
    import zstandard

    text = b"bees " * 1000
    assert zstandard.decompress(bytes.fromhex("28b52ffd6088126d000028626565732001008083be6801")) == text
    assert zstandard.ZstdDecompressor().stream_reader(zstandard.compress(text, 19)).read() == text
    raises(zstandard.ZstdError, zstandard.decompress, text)
    # LangSmith asks for threads.
    for threads in (-1, 2):
        with zstandard.ZstdCompressor(threads=threads).stream_writer(file := io.BytesIO(), closefd=False) as writer:
            writer.write(text)
        assert zstandard.decompress(file.getvalue(), len(text)) == text


def check_pynacl():
    from nacl import exceptions, public, pwhash, secret, signing, utils

    # RFC 8032's first test.
    seed = bytes.fromhex("9d61b19deffd5a60ba844af492ec2cc44449c5697b326919703bac031cae7f60")
    assert signing.SigningKey(seed).sign(b"").hex().startswith("e5564300c360ac729086e2cc")
    assert secret.SecretBox(seed).encrypt(b"bees", bytes(24)).ciphertext.hex() == "c1a73ccf355ea4fea0faf167e84bdc35c6cc4a1d"
    assert pwhash.argon2id.kdf(16, b"key", bytes(16), 1, 8192).hex() == "be28532bb1613f2daf1eddafa986ea44"
    box = public.SealedBox(public.PrivateKey.generate())
    assert box.decrypt(sealed := box.encrypt(b"bees")) == b"bees" and sealed != box.encrypt(b"bees")
    raises(exceptions.CryptoError, box.decrypt, utils.random(52))


def check_numpy():
    import numpy as np

    matrix = np.array([[4.0, 1], [2, 3]])
    assert str(np.sqrt(matrix).round(2)) == "[[2.   1.  ]\n [1.41 1.73]]"
    assert np.arange(100_000).sum() == np.arange(100_000, dtype=np.int32).sum() == 4_999_950_000
    assert (np.array([100_000]) ** 2)[0] == np.multiply(100_000, 100_000) == 10**10
    assert np.dtype(int) == np.int_ == np.int64 == (np.array([True]) + 1).dtype and np.ones(1, "u1").sum().dtype == np.uint64
    assert np.add.reduceat(np.arange(4), np.array([0, 2])).tolist() == [1, 5]
    raises(TypeError, np.add.reduceat, np.arange(4), np.array([2**32]))
    assert np.sort([3, 1, 2]).tolist() == np.unique([3, 1, 3, 2]).tolist() == [1, 2, 3]
    assert np.allclose(np.linalg.inv(matrix) @ matrix, np.eye(2)) and np.allclose(np.linalg.eigvals(matrix), [5, 2])
    raises(np.linalg.LinAlgError, np.linalg.inv, np.ones((2, 2)))
    assert np.allclose(np.fft.fft([1, 2, 3, 4]), [10, -2 + 2j, -2, -2 - 2j])
    raises(ValueError, np.fft.fft, [])
    assert np.random.default_rng(1).multinomial(100, [0.2, 0.3, 0.5]).tolist() == [20, 37, 43]
    assert np.random.RandomState(1).multinomial(100, [0.2, 0.3, 0.5]).tolist() == [19, 34, 47]
    assert str(np.datetime64("2040-02-28") + np.timedelta64(36, "h")) == "2040-02-29T12"
    assert str(np.longdouble("0.1") * 2) == "0.2"
    fields, cycle = "i1", np.empty((), object)
    for _ in range(100_000):
        fields = {"names": ["a"], "formats": [fields]}
    raises(RecursionError, np.dtype, fields)
    cycle[()] = cycle
    raises(RecursionError, bool, cycle)
    with tempfile.TemporaryFile() as file:
        np.save(file, matrix)
        np.save(file, np.arange(100_000.0))
        file.seek(0)
        assert (np.load(file) == matrix).all() and np.load(file).sum() == 4_999_950_000


def check_psycopg2():
    """../postgres uses both versions of psycopg with a server."""
    import psycopg2.extensions

    assert psycopg2.extensions.parse_dsn("postgresql://ann@db/shop") == {"user": "ann", "host": "db", "dbname": "shop"}
    assert psycopg2.extensions.adapt([2**62, "it's"]).getquoted() == b"ARRAY[4611686018427387904,'it''s']"
    raises(psycopg2.OperationalError, psycopg2.connect, user="ann", host="/missing")


def check_psycopg_c():
    import psycopg
    from psycopg import adapt, conninfo, pq

    assert pq.__impl__ != "python"
    assert conninfo.conninfo_to_dict("postgresql://ann@db/shop") == {"user": "ann", "host": "db", "dbname": "shop"}
    assert bytes(adapt.Transformer().get_dumper(2**62, adapt.PyFormat.BINARY).dump(2**62)) == b"\x40" + bytes(7)
    raises(psycopg.OperationalError, psycopg.connect, user="ann", host="/missing")


def check_asyncpg():
    """Its peer speaks enough of PostgreSQL's protocol for one query."""
    import asyncpg

    def message(kind, body=b""):
        return kind + (len(body) + 4).to_bytes(4) + body

    key, ready = uuid.uuid4(), message(b"Z", b"I")
    columns = b"".join(
        name + bytes(7) + oid.to_bytes(4) + bytes(8) for name, oid in [(b"count", 20), (b"key", 2950)]
    )
    row = (8).to_bytes(4) + (2**62).to_bytes(8) + (16).to_bytes(4) + key.bytes
    responses = {
        b"P": message(b"1"),
        b"D": message(b"t", bytes(2)) + message(b"T", b"\0\2" + columns),
        b"B": message(b"2"),
        b"E": message(b"D", b"\0\2" + row) + message(b"C", b"SELECT 1\0"),
        b"S": ready,
    }

    async def serve(reader, writer):
        async def body():
            await reader.readexactly(int.from_bytes(await reader.readexactly(4)) - 4)

        await body()
        settings = [b"server_version\x0018.0\0", b"client_encoding\0UTF8\0"]
        writer.write(message(b"R", bytes(4)) + b"".join(message(b"S", it) for it in settings) + ready)
        while (kind := await reader.read(1)) not in (b"", b"X"):
            await body()
            writer.write(responses.get(kind, b""))
        writer.close()

    async def query():
        server = await asyncio.start_server(serve, "127.0.0.1", 5439)
        connection = await asyncpg.connect("postgresql://ann:key@127.0.0.1:5439/shop", ssl=False)
        assert [dict(row) for row in await connection.fetch("SELECT")] == [{"count": 2**62, "key": key}]
        await connection.close()
        server.close()

    asyncio.run(query())


if __name__ == "__main__":
    known = [name.removeprefix("check_") for name in dir() if name.startswith("check_")]
    for name in sys.argv[1:] or [name for name in known if name not in DRIVERS]:
        globals()[f"check_{name.replace('-', '_')}"]()
    print("ok")
