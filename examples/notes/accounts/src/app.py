"""The component: one class for each interface that `wit/world.wit` exports."""

import hmac
import os
import time

import tokens
from componentize_py_types import Err
from wit_world import exports
from wit_world.exports.users import Fault_Denied, Fault_Storage
from wit_world.imports import store


class Users(exports.Users):
    def log_in(self, user: str, password: str) -> str:
        if not hmac.compare_digest(password.encode(), os.environ["PASSWORD"].encode()):
            raise Err(Fault_Denied())
        return tokens.create(os.environ["TOKEN_KEY"], user, time.time())

    def identify(self, token: str) -> str:
        user = tokens.user_of(os.environ["TOKEN_KEY"], token, time.time())
        if user is None:
            raise Err(Fault_Denied())
        return user

    def words(self, user: str) -> int:
        try:
            entry = store.get("words", user)
        except Err as error:
            raise Err(Fault_Storage(str(error.value))) from error
        return int(entry.value) if entry else 0


class Usage(exports.Usage):
    def add_words(self, user: str, words: int) -> None:
        try:
            store.increment("words", user, words)
        except Err as error:
            raise Err(Fault_Storage(str(error.value))) from error
