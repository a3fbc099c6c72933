"""Password hashes, keys and signatures. Fixed salts and seeds make the work the same in every run."""

import hashlib
import os
import random

from .common import job, orders, sentences, start_django

SALT = "a salt of 16 b.."


@job
def pbkdf2(size: int) -> object:
    start_django()
    from django.contrib.auth.hashers import PBKDF2PasswordHasher

    return [PBKDF2PasswordHasher().encode(password, SALT, iterations=100_000) for password in sentences(size)]


@job
def scrypt(size: int) -> object:
    start_django()
    from django.contrib.auth.hashers import ScryptPasswordHasher

    return [ScryptPasswordHasher().encode(password, SALT, p=1) for password in sentences(size)]


@job
def argon2(size: int) -> object:
    from argon2 import PasswordHasher

    # OWASP's parameters.
    hasher = PasswordHasher(time_cost=2, memory_cost=19 * 1024, parallelism=1)
    return [hasher.hash(password, salt=SALT.encode()) for password in sentences(size)]


@job
def bcrypt(size: int) -> object:
    from bcrypt import hashpw

    return [hashpw(password.encode()[:72], b"$2b$09$abcdefghijklmnopqrstuu") for password in sentences(size)]


@job
def rsa(size: int) -> object:
    from rsa import newkeys, sign, verify

    results = []
    for message in sentences(size):
        # The search for primes takes a different time for each seed.
        os.urandom = random.Random(3).randbytes
        public, private = newkeys(512)
        signature = sign(message.encode(), private, "SHA-256")
        results.append((public.save_pkcs1(), signature.hex(), verify(message.encode(), signature, public)))
    return results


@job
def pynacl(size: int) -> object:
    from nacl.public import Box
    from nacl.signing import SigningKey

    results = []
    for message in sentences(size * 70):
        key = SigningKey(seed := hashlib.sha256(message.encode()).digest())
        signed, private = key.sign(message.encode()), key.to_curve25519_private_key()
        encrypted = Box(private, private.public_key).encrypt(key.verify_key.verify(signed), seed[:24])
        results.append((signed.signature.hex(), encrypted.hex()))
    return results


@job
def jwt(size: int) -> object:
    from jwt import decode, encode

    secret = SALT * 2
    claims = [{"sub": order["email"], "roles": order["tags"], "iat": order["placed"]} for order in orders(size * 350)]
    tokens = [encode(claim, secret, "HS256") for claim in claims]
    return tokens, [decode(token, secret, ["HS256"], {"verify_iat": False}) for token in tokens]
