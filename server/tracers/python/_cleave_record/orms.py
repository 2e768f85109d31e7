"""Reports the file of each table's model, and lets statements that an ORM defers run in the span that caused them."""

from __future__ import annotations

from typing import Any, NamedTuple
from weakref import WeakKeyDictionary, WeakValueDictionary

from .hooks import HOOKS, Call, around, patch, run_in
from .output import log_once
from .project import file_of_module, source_of
from .spans import Span, current


class Origin(NamedTuple):
    """The call that has returned a lazy query, and what the query used then."""

    span: Span
    relations: set[str]


query_types: tuple[type, ...] = ()
# An attribute would be pickled with the query.
ORIGINS: WeakKeyDictionary[Any, Origin] = WeakKeyDictionary()
# By their ids, because a hash could run code of the program.
MODELS: WeakValueDictionary[int, type] = WeakValueDictionary()


def report(table: object, model: type) -> None:
    source = source_of(file_of_module(model.__module__))
    if source and isinstance(table, str):
        log_once(model={"table": table, "file": source.file, "module": source.module})
    elif "site-packages" in file_of_module(model.__module__) and isinstance(table, str):
        log_once(model={"table": table, "file": "(library)"})


@around("django.apps.registry:Apps.register_model")
def django_model(original: Call, apps: Any, app_label: str, model: Any) -> Any:
    MODELS[id(model)] = model
    if not model._meta.proxy:
        report(model._meta.db_table, model)
    return original(apps, app_label, model)


# Not the constructor, whose signature version 1.4 inspects.
@around("sqlalchemy.orm.mapper:Mapper._configure_pks")
def sqlalchemy_model(original: Call, mapper: Any, /, *args: Any, **kwargs: Any) -> None:
    original(mapper, *args, **kwargs)
    MODELS[id(mapper.class_)] = mapper.class_
    if not mapper.single:  # It shares the table of its base class.
        report(getattr(mapper.local_table, "name", None), mapper.class_)


@around("sqlalchemy.orm.state:InstanceState._modified_event")
def note_change(original: Call, state: Any, /, *args: Any, **kwargs: Any) -> Any:
    if span := current():
        span.operation.changers[id(state)] = outside_constructors(span)
    return original(state, *args, **kwargs)


def outside_constructors(span: Span) -> Span:
    """A new entity belongs to the code that asks for it, whether or not its model has a constructor of its own."""
    while span.parent and span.function and span.function.is_model_method and span.function.code.co_name == "__init__":
        span = span.parent
    return span


@around("sqlalchemy.orm.session:Session._save_impl", "sqlalchemy.orm.session:Session._delete_impl")
def note_addition(original: Call, session: Any, state: Any, /, *args: Any, **kwargs: Any) -> Any:
    if span := current():
        span.operation.changers.setdefault(id(state), span)
    return original(session, state, *args, **kwargs)


@around("sqlalchemy.orm.session:Session._flush")
def flush(original: Call, /, *args: Any, **kwargs: Any) -> Any:
    """A flush changes entities itself, for example their foreign keys. Its listeners can flush another session."""
    span = current()
    if not span:
        return original(*args, **kwargs)

    operation = span.operation
    outer = operation.flushed
    operation.flushed, operation.changers = operation.changers, {}
    try:
        return original(*args, **kwargs)
    finally:
        operation.flushed, operation.changers = outer, {}


def write(original: Call, mapper: Any, states: Any, /, *args: Any, **kwargs: Any) -> Any:
    """A write belongs to the code that has changed the entity, and not to the commit or the query that flushes it."""
    span = current()
    if not span:
        return original(mapper, states, *args, **kwargs)

    states = list(states)
    changer = min(filter(None, map(span.operation.flushed.get, map(id, states))), key=position, default=span)
    return run_in(changer, original, mapper, states, *args, **kwargs)


def position(span: Span) -> int:
    return span.number


def hook_writes(module: Any) -> None:
    # Version 2.1 has made these names private.
    for name in "save_obj", "delete_obj":
        patch(module, name if hasattr(module, name) else f"_{name}", write)


HOOKS["sqlalchemy.orm.persistence"] = [hook_writes]


def has_identity(query: Any) -> bool:
    """Another hash would run code of the program."""
    method: object = type(query).__hash__
    return method is object.__hash__


def relations_of(query: Any) -> set[str]:
    """What a query uses besides its own table, which has the first alias."""
    sql = query.query
    joins = list(sql.alias_map.items())[1:]
    relations = {join.table_name for alias, join in joins if sql.alias_refcount[alias]}
    if sql.select_related:
        relations.add(repr(sql.select_related))
    return relations | {getattr(lookup, "prefetch_to", lookup) for lookup in query._prefetch_related_lookups}


def origin_of(query: Any) -> Origin | None:
    """Code that adds a relation to a query takes it over."""
    origin = ORIGINS.get(query) if has_identity(query) else None
    running = origin and current()
    if not (origin and running and origin.span.operation is running.operation):
        return None
    return origin if relations_of(query) <= origin.relations else None


def note_query(span: Span, query: object) -> None:
    """The first function that returns a query has made it."""
    if has_identity(query) and not origin_of(query):
        ORIGINS[query] = Origin(span, relations_of(query))


def clone(original: Call, query: Any, /, *args: Any, **kwargs: Any) -> Any:
    copy = original(query, *args, **kwargs)
    if origin := origin_of(query):
        ORIGINS[copy] = origin
    return copy


def read(original: Call, query: Any, /, *args: Any, **kwargs: Any) -> Any:
    if origin := origin_of(query):
        return run_in(origin.span, original, query, *args, **kwargs)
    return original(query, *args, **kwargs)


def hook_queries(module: Any) -> None:
    global query_types
    query_types = (module.QuerySet,)
    patch(module.QuerySet, "_clone", clone)
    # A write stays with the code that decides on it.
    for name in "_fetch_all", "aggregate", "count", "exists":
        patch(module.QuerySet, name, read)


HOOKS["django.db.models.query"] = [hook_queries]
