-- What the next home node of a cluster needs: who is home, the state of the handlers, messages for other queue engines,
-- and files. Only the home node changes these tables. server/crates/queue-engines/src/postgres/home.rs describes how others are
-- kept out. Owners: home.rs, entries.rs and outbox.rs in server/crates/queue-engines/src/postgres/store/.

-- The home node. There is a row as soon as a node has been home.
CREATE TABLE cleave.home (
    id          smallint    PRIMARY KEY CHECK (id = 1),
    -- Increases with each new home node. It is at least the number of seconds since 2026-01-01, so that a database from
    -- a backup does not use an old number again.
    epoch       bigint      NOT NULL,
    address     text        NOT NULL,
    -- Time at which the node last confirmed that it is home.
    renewed_at  timestamptz NOT NULL,
    -- Time without a confirmation after which the node expects that another one takes over.
    takeover_ms bigint      NOT NULL
);

-- Machines, tokens and the placement, as one JSON document that is replaced as a whole.
CREATE TABLE cleave.home_document (
    id        smallint PRIMARY KEY CHECK (id = 1),
    revision  bigint   NOT NULL,
    content   text     NOT NULL
);

-- Files of the data directory, such as the components of the handlers.
CREATE TABLE cleave.home_files (
    name     text  COLLATE "C" PRIMARY KEY,
    -- BLAKE3, in hexadecimal digits.
    hash     text  NOT NULL,
    content  bytea NOT NULL
);

-- State of the handlers. Buckets and keys are bytes, because Postgres cannot store every text. Their order is the same.
CREATE TABLE cleave.entries (
    handler     text   COLLATE "C" NOT NULL,
    bucket      bytea  NOT NULL,
    key         bytea  NOT NULL,
    -- Never used twice.
    version     bigint NOT NULL,
    written_ms  bigint NOT NULL,
    value       bytea  NOT NULL,
    PRIMARY KEY (handler, bucket, key)
);

-- The home node takes as many versions at a time, and assigns them by itself.
CREATE SEQUENCE cleave.entry_versions INCREMENT BY 1000000;

-- Number of the last transaction that has written entries.
CREATE TABLE cleave.entry_writes (
    id      smallint PRIMARY KEY CHECK (id = 1),
    number  bigint   NOT NULL
);

INSERT INTO cleave.entry_writes (id, number) VALUES (1, 0);

-- Messages of successful attempts that wait to be sent to other queue engines.
CREATE TABLE cleave.outbox (
    id           bigint  GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    is_topic     boolean NOT NULL,
    destination  text    COLLATE "C" NOT NULL,
    -- True if the engine does not accept the message as it is. It is tried again by the next home node.
    is_refused   boolean NOT NULL DEFAULT false,
    due_ms       bigint  NOT NULL,
    tries        integer NOT NULL,
    priority     integer NOT NULL,
    dedupe_key   text,
    order_key    text,
    envelope     text    NOT NULL,
    body         bytea   NOT NULL
);

CREATE INDEX outbox_waiting ON cleave.outbox (is_topic, destination, id) WHERE NOT is_refused;

-- Returns the stored versions of entries, 0 for missing ones, and the values of those that are marked. Each entry is
-- looked up by itself, because the planner does not know how many there are.
CREATE FUNCTION cleave.read_entries(_handlers text[], _buckets bytea[], _keys bytea[], _with_value boolean[])
RETURNS TABLE (_place bigint, _version bigint, _value bytea)
LANGUAGE sql STABLE AS $$
    SELECT i.place, coalesce(f.version, 0), CASE WHEN i.with_value THEN f.value END
    FROM unnest(_handlers, _buckets, _keys, _with_value) WITH ORDINALITY AS i (handler, bucket, key, with_value, place)
    LEFT JOIN LATERAL (
        SELECT e.version, e.value FROM cleave.entries e
        WHERE e.handler = i.handler AND e.bucket = i.bucket AND e.key = i.key
        LIMIT 1
    ) AS f ON true
$$;

-- Writes entries, each at most once. Those without a value are deleted. `_number` must follow that of the last write.
-- The home node decides from what it has read, and a write whose connection it has given up can still arrive. Then only
-- the first of the two takes effect.
CREATE FUNCTION cleave.write_entries(
    _number bigint, _handlers text[], _buckets bytea[], _keys bytea[], _versions bigint[], _values bytea[]
) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    UPDATE cleave.entry_writes w SET number = _number WHERE w.number = _number - 1;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'another write of entries came first' USING ERRCODE = 'serialization_failure';
    END IF;
    DELETE FROM cleave.entries d WHERE d.ctid = ANY (ARRAY(
        SELECT f.place
        FROM unnest(_handlers, _buckets, _keys, _values) AS i (handler, bucket, key, value)
        CROSS JOIN LATERAL (
            SELECT e.ctid AS place FROM cleave.entries e
            WHERE e.handler = i.handler AND e.bucket = i.bucket AND e.key = i.key
            LIMIT 1
        ) AS f
        WHERE i.value IS NULL
    ));
    INSERT INTO cleave.entries (handler, bucket, key, version, written_ms, value)
    SELECT i.handler, i.bucket, i.key, i.version, cleave.now_ms(), i.value
    FROM unnest(_handlers, _buckets, _keys, _versions, _values) AS i (handler, bucket, key, version, value)
    WHERE i.value IS NOT NULL
    ON CONFLICT (handler, bucket, key) DO UPDATE
    SET version = excluded.version, written_ms = excluded.written_ms, value = excluded.value;
END
$$;

-- Begins to store the ends of attempts with everything that their handlers have sent. Takes all locks that the
-- following functions of the transaction need, in the order of create_message_functions. `_queues` and `_keys` are the
-- destinations of the messages with their dedupe keys and order keys. Returns the messages whose lease is still valid.
CREATE FUNCTION cleave.lock_attempts(_ids bigint[], _queues text[], _keys text[])
RETURNS TABLE (_id bigint, _lease integer)
LANGUAGE plpgsql AS $$
DECLARE
    _now bigint;
    _own_queues text[];
    _own_keys text[];
BEGIN
    SELECT array_agg(m.queue), array_agg(m.order_key) INTO _own_queues, _own_keys
    FROM cleave.messages m
    WHERE m.id = ANY (_ids);
    PERFORM cleave.lock_keys(_own_queues || _queues, _own_keys || _keys);
    PERFORM m.id FROM cleave.messages m WHERE m.id = ANY (_ids) ORDER BY m.id FOR UPDATE;
    PERFORM c.queue FROM cleave.counts c
    WHERE c.queue = ANY (_own_queues || _queues) AND c.shard = pg_backend_pid() & 31
    ORDER BY c.queue
    FOR UPDATE;
    _now := cleave.now_ms();
    RETURN QUERY
    SELECT m.id, m.lease FROM cleave.messages m WHERE m.id = ANY (_ids) AND m.state + 0 = 1 AND m.due_ms > _now;
END
$$;
