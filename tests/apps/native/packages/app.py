"""Uses each package that has a recipe, and prints "ok". The expected hashes are those of the packages' own wheels."""

import contextlib
import io
import random
import tempfile
import unittest
from importlib import metadata

import argon2
import bcrypt
import brotli
import brotlicffi
import jiter
import jsonschema
import jwt
import msgspec
import numpy as np
import pydantic
import regex
from cryptography import x509
from cryptography.exceptions import InvalidTag
from cryptography.fernet import Fernet
from cryptography.hazmat.bindings.openssl.binding import Binding
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from lxml import etree, html, objectify
from PIL import Image, ImageDraw, ImageFilter, ImageOps

raises = unittest.TestCase().assertRaises


def app(environ, start_response):
    raise NotImplementedError("this image only runs commands")


def encoded(image, kind, **options):
    image.save(file := io.BytesIO(), kind, **options)
    return file.getvalue()


def decoded(data):
    return Image.open(io.BytesIO(data)).convert("RGB")


def check_pillow():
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


def check_passwords():
    assert (
        bcrypt.hashpw(b"key", b"$2b$04$" + b"a" * 21 + b"e")
        == b"$2b$04$aaaaaaaaaaaaaaaaaaaaaemZQJgw6Hf9sByxAzxZF6voWXrlW8q4K"
    )
    assert bcrypt.gensalt() != bcrypt.gensalt()
    assert (
        argon2.low_level.hash_secret_raw(b"key", b"saltsalt", 2, 64, 4, 8, argon2.Type.ID).hex() == "aac5b73faf041945"
    )
    hasher = argon2.PasswordHasher(memory_cost=1024)
    assert hasher.verify(stored := hasher.hash("key"), "key")
    raises(argon2.exceptions.VerifyMismatchError, hasher.verify, stored, "other")
    raises(argon2.exceptions.HashingError, hasher.hash, "key", salt=b"short")


def check_validation():
    order = pydantic.create_model("Order", count=(int, ...), link=(pydantic.HttpUrl, ...))
    assert order.model_validate_json('{"count": "2", "link": "http://a.test"}').count == 2
    raises(pydantic.ValidationError, order, count="many", link="")
    schema = {"items": {"$ref": "#/$defs/count"}, "$defs": {"count": {"type": "integer"}}}
    jsonschema.validate([1], schema)
    raises(jsonschema.ValidationError, jsonschema.validate, ["1"], schema)
    assert metadata.version("pillow") == Image.__version__


def check_cryptography():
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
    ffi = Binding().ffi
    assert ffi.string(Binding().lib.OpenSSL_version(0)).startswith(b"OpenSSL ")
    raises(NotImplementedError, ffi.callback, "int(int)", abs)
    raises(OSError, ffi.dlopen, "c")


def new_key():
    return ec.generate_private_key(ec.SECP256R1())


def check_lxml():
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


def check_formats():
    text = b"bees " * 1000
    assert brotli.decompress(brotlicffi.compress(text)) == brotlicffi.decompress(brotli.compress(text)) == text
    raises(brotli.error, brotli.decompress, b"bees")
    order = msgspec.defstruct("Order", [("count", int)])
    assert msgspec.json.decode(b'{"count": 9007199254740993}', type=order).count == 2**53 + 1
    raises(msgspec.ValidationError, msgspec.json.decode, b'{"count": ""}', type=order)
    raises(RecursionError, msgspec.json.decode, b"[" * 1_000_000)
    assert jiter.from_json(b'{"a": [1, "b', partial_mode="trailing-strings") == {"a": [1, "b"]}
    assert regex.findall(r"\p{Greek}+", "a βγ") == ["βγ"]


def check_numpy():
    matrix = np.array([[4.0, 1], [2, 3]])
    assert str(np.sqrt(matrix).round(2)) == "[[2.   1.  ]\n [1.41 1.73]]"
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


if __name__ == "__main__":
    check_pillow()
    check_passwords()
    check_validation()
    check_cryptography()
    check_lxml()
    check_formats()
    check_numpy()
    print("ok")
