"""A hundred books in SQLite."""

from sqlalchemy import StaticPool, create_engine, select
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column


class Base(DeclarativeBase):
    pass


class Book(Base):
    __tablename__ = "books"
    id: Mapped[int] = mapped_column(primary_key=True)
    title: Mapped[str]
    cents: Mapped[int]


engine = create_engine("sqlite://", poolclass=StaticPool, connect_args={"check_same_thread": False})
Base.metadata.create_all(engine)
with Session(engine) as filling, filling.begin():
    filling.add_all(Book(id=number, title=f"Book {number}", cents=500 + number) for number in range(100))


def books(first: int, count: int) -> list[Book]:
    with Session(engine) as session:
        return list(session.scalars(select(Book).where(Book.id >= first).limit(count)))
