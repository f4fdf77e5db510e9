"""Signed tokens for admission.py, generated from their dimensions."""

import json
import time
from itertools import product

from oauth import encode, openssl

ISSUER, AUDIENCE = "https://idp.example", "weir"
ABSENT = object()
AFFIXES = [" ", "\t", "\n", "\x00", "\x1f", "\x7f", "\x85", "\u00a0", "\u2003", "\u200b", "\ufeff"]


def near(value):
    """Texts that differ slightly from `value`, and values of other types."""
    around = [text for affix in AFFIXES for text in (value + affix, affix + value)]
    return [value, value.upper(), value + "/", *around, "", " ", [value], 7, None, ABSENT]


def claim_changes(now):
    yield from ({"sub": value} for value in [*near("admin"), "\uff41dmin", "User:admin", "*"])
    yield from ({"iss": value} for value in near(ISSUER))
    yield from ({"aud": value} for value in [*near(AUDIENCE), [], ["a", AUDIENCE], [7, AUDIENCE]])
    yield from ({"scope": value} for value in ["", "a b", ["a"], ["a", "a"], [""], [7], 7, None])
    offsets = [-7200, -3600, 3600, 7200, ABSENT]
    for values in product(offsets, offsets, offsets):
        times = [value if value is ABSENT else now + value for value in values]
        yield dict(zip(["iat", "nbf", "exp"], times, strict=True))
    for name, value in product(["iat", "nbf", "exp"], ["soon", None, -1, 0]):
        yield {name: value}


def header_changes():
    yield from ({"kid": value} for value in ["other", "K", "", 7, None, ABSENT])
    yield from ({"alg": value} for value in ["rs256", "RS384", "HS256", "none", "", ABSENT])
    yield from ({"typ": value} for value in ["JWT", "at+jwt", 7])
    yield from ({"crit": value} for value in [[], ["exp"], "b64"])


class Tokens:
    """The key set's file, and the tokens by name."""

    def __init__(self, home):
        self.home, self.now = home, int(time.time())
        openssl("genrsa -out signing.key 2048", home)
        modulus = openssl("rsa -in signing.key -noout -modulus", home).decode().split("=")[1]
        key = {"kty": "RSA", "kid": "k", "e": "AQAB", "n": encode(bytes.fromhex(modulus))}
        self.key_set = home / "keys.json"
        self.key_set.write_text(json.dumps({"keys": [key]}))
        self.tokens = {self.name(one): self.sign({}, one) for one in claim_changes(self.now)}
        self.tokens |= {self.name(one): self.sign(one, {}) for one in header_changes()}

    def name(self, change):
        def show(value):
            if value is ABSENT:
                return "absent"
            is_time = isinstance(value, int) and value > 10**9
            return f"now{value - self.now:+}" if is_time else ascii(value)

        return "token " + " ".join(f"{name}={show(value)}" for name, value in change.items())

    def sign(self, header, claims):
        usual = {"sub": "app", "iss": ISSUER, "aud": AUDIENCE, "iat": self.now - 60}
        parts = [{"alg": "RS256", "kid": "k"} | header, usual | {"exp": self.now + 3600} | claims]
        parts = [{name: one for name, one in part.items() if one is not ABSENT} for part in parts]
        signed = ".".join(encode(json.dumps(part).encode()) for part in parts)
        signature = openssl("dgst -sha256 -sign signing.key", self.home, signed.encode())
        return f"{signed}.{encode(signature)}"
