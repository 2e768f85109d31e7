"""The component: one class for each interface that `wit/world.wit` exports."""

import hmac
import os
import time

import tokens
from componentize_py_types import Err
from wit_world import exports
from wit_world.exports.users import Fault_Denied, Fault_Storage
from wit_world.imports.sqlite import Connection, RowResult, Value, Value_Integer, Value_Text


def query(statement: str, *values: Value) -> list[RowResult]:
    try:
        with Connection.open("notes") as connection:
            return connection.execute(statement, list(values)).rows
    except Err as error:
        raise Err(Fault_Storage(str(error.value))) from error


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
        [total] = query("SELECT sum(words) FROM usage WHERE author = ?", Value_Text(user))[0].values
        return total.value if isinstance(total, Value_Integer) else 0


class Guard(exports.Guard):
    def check(self, headers: list[tuple[str, str]]) -> str:
        return Users().identify(dict(headers).get("authorization", "").removeprefix("Bearer "))


class Usage(exports.Usage):
    def add_words(self, user: str, note: str, words: int) -> None:
        # A queue can deliver a call twice.
        query("INSERT OR IGNORE INTO usage VALUES (?, ?, ?)", Value_Text(user), Value_Text(note), Value_Integer(words))
