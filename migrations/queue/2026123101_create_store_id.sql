-- The identity of this file. The data directory remembers it, and so notices an empty or another file in its place.
-- The databases of handlers have the same table, in which the prefix keeps it apart from those of the application.

CREATE TABLE _cleave_store (id TEXT NOT NULL) STRICT;
