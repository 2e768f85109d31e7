"""Signed tokens of the form `EXPIRY.USER.SIGNATURE`, with the user in hexadecimal digits."""

import hmac

LIFETIME_S = 24 * 60 * 60


def create(key: str, user: str, now: float) -> str:
    claim = f"{int(now) + LIFETIME_S}.{user.encode().hex()}"
    return f"{claim}.{sign(key, claim)}"


def user_of(key: str, token: str, now: float) -> str | None:
    claim, _, signature = token.rpartition(".")
    if not hmac.compare_digest(signature.encode(), sign(key, claim).encode()):
        return None
    expiry, user = claim.split(".")
    return bytes.fromhex(user).decode() if now < int(expiry) else None


def sign(key: str, claim: str) -> str:
    return hmac.new(key.encode(), claim.encode(), "sha256").hexdigest()
