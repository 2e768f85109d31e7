CREATE TABLE notes (author TEXT, id TEXT, json TEXT NOT NULL, PRIMARY KEY (author, id));
CREATE TABLE usage (author TEXT, note TEXT, words INTEGER NOT NULL, PRIMARY KEY (author, note));
