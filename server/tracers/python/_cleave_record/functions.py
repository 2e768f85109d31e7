"""`Function`: what is the same in all calls of a function of the project."""

from __future__ import annotations

from types import CodeType, FrameType

from .orms import MODELS
from .output import attributes, quote
from .project import Source

# Flags of code. Importing `inspect` for them would slow each start.
VARARGS, VARKEYWORDS, NESTED, GENERATOR, ASYNC_GENERATOR = 0x04, 0x08, 0x10, 0x20, 0x200


class Function:
    def __init__(self, source: Source, name: str, frame: FrameType) -> None:
        """`frame` is that of its first call."""
        code = frame.f_code
        self.code = code
        self.source = source
        self.name = quote(name)
        self.location = attributes({"code.function.name": name, "code.file.path": source.file})
        self.key = f"{source.module}:{name}"
        self.is_model_method = is_model_method(frame)
        self.attributes = attributes({
            "module": source.module,
            "code.file.path": source.file,
            "code.line.number": code.co_firstlineno,
            "record.model_method": self.is_model_method,
        })  # fmt: skip

        self.parameters = parameters_of(code)
        self.is_generator = bool(code.co_flags & (GENERATOR | ASYNC_GENERATOR))
        self.is_nested = bool(code.co_flags & NESTED)
        # It takes any arguments, and holds a function to pass them to.
        self.is_decorator = bool(code.co_flags & (VARARGS | VARKEYWORDS)) and any(
            callable(frame.f_locals.get(name)) for name in code.co_freevars if name != "__class__"
        )
        self.spans_within_module = 0


def is_model_method(frame: FrameType) -> bool:
    if frame.f_code.co_varnames[:1] not in (("self",), ("cls",)):
        return False
    receiver = frame.f_locals.get(frame.f_code.co_varnames[0])
    return id(type(receiver)) in MODELS or id(receiver) in MODELS


def parameters_of(code: CodeType) -> list[str]:
    rests = bool(code.co_flags & VARARGS) + bool(code.co_flags & VARKEYWORDS)
    names = code.co_varnames[: code.co_argcount + code.co_kwonlyargcount + rests]
    return [name for name in names if name not in ("self", "cls")]


# By the id of their code, whose hash takes long.
FUNCTIONS: dict[int, Function] = {}
