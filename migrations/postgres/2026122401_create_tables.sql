-- Queues and topics in Postgres, which several machines share. Owner: server/crates/queue-engines/src/postgres/store.rs.
--
-- Times are in ms or µs since the Unix epoch and come from the server's clock. Names have no other collation than "C",
-- so that an update of the system's collations cannot damage an index.

CREATE TABLE cleave.queues (
    name             text COLLATE "C" PRIMARY KEY,
    -- True if the messages are calls of an edge, false if they are plain messages. Never changes.
    calls            boolean NOT NULL,
    paused           boolean NOT NULL DEFAULT false,
    -- Number of tries of the newest message.
    tries            integer NOT NULL,
    -- Settings of the machine that started last. The first four are for messages that a topic sends.
    copy_tries       integer NOT NULL,
    backoff_ms       bigint  NOT NULL,
    backoff_grows    boolean NOT NULL,
    timeout_ms       bigint  NOT NULL,
    messages_max     bigint  NOT NULL,
    dedupe_ms        bigint  NOT NULL,
    keep_done_ms     bigint  NOT NULL,
    key_concurrency  integer NOT NULL,
    -- Shortest time between two attempts, of the queue and of one order key. NULL means no limit.
    interval_us      bigint,
    key_interval_us  bigint
);

CREATE SEQUENCE cleave.message_ids;

-- Messages of all queues.
--
-- States: 0 ready, 1 leased, 2 delayed until due_ms, 3 blocked until it is the turn of its order key, 4 done, 5 dead.
-- due_ms is the time from which the next attempt is possible, at which the lease ends, or at which the message ended.
CREATE TABLE cleave.messages (
    id             bigint   PRIMARY KEY,
    queue          text     COLLATE "C" NOT NULL,
    state          smallint NOT NULL,
    priority       integer  NOT NULL,
    due_ms         bigint   NOT NULL,
    enqueued_ms    bigint   NOT NULL,
    backoff_ms     bigint   NOT NULL,
    timeout_ms     bigint   NOT NULL,
    tries          integer  NOT NULL,
    attempt        integer  NOT NULL DEFAULT 0,
    lease          integer  NOT NULL DEFAULT 0,
    backoff_grows  boolean  NOT NULL,
    order_key      text     COLLATE "C",
    -- Topic from which the queue received the message.
    topic          text     COLLATE "C",
    attempt_trace  text,
    -- Failed attempts as JSON, oldest first.
    failures       text[]   NOT NULL DEFAULT '{}',
    envelope       text     NOT NULL,
    body           bytea    NOT NULL
) WITH (autovacuum_vacuum_scale_factor = 0.02);

-- Queues grow and shrink much faster than the planner's statistics. So each statement must have one usable index only,
-- whatever the planner believes. `id + 0` and `-id` keep the last two indexes out of statements that look for an id.

-- What to lease next.
CREATE INDEX messages_ready ON cleave.messages (queue, priority DESC, id) WHERE state = 0;
-- Which lease or delay ends next, and which done message is the oldest.
CREATE INDEX messages_timed ON cleave.messages (queue, state, due_ms) WHERE state IN (1, 2, 4);
-- Which messages of an order key are active, and which one is next.
CREATE INDEX messages_keys ON cleave.messages (queue, order_key, state, (id + 0)) WHERE order_key IS NOT NULL;
-- To list and count the messages of a queue.
CREATE INDEX messages_listed ON cleave.messages (queue, state, (-id));

-- Number of messages of each queue, except done ones: the sum of its rows. Each connection changes a row of its own, so
-- that they do not wait for each other.
CREATE TABLE cleave.counts (
    queue     text     COLLATE "C" NOT NULL,
    shard     smallint NOT NULL,
    messages  bigint   NOT NULL,
    PRIMARY KEY (queue, shard)
) WITH (fillfactor = 50);

-- Keys by which duplicates are dropped: until `until_ms`, and while their message is unfinished. Those of a topic have
-- the queue `/TOPIC` and an offset instead of an id.
CREATE TABLE cleave.dedupe_keys (
    queue       text   COLLATE "C" NOT NULL,
    key         text   COLLATE "C" NOT NULL,
    message_id  bigint NOT NULL,
    until_ms    bigint NOT NULL,
    -- Time of the next check whether the key can be deleted.
    check_ms    bigint NOT NULL,
    PRIMARY KEY (queue, key)
);

CREATE INDEX dedupe_keys_check ON cleave.dedupe_keys (check_ms);

-- Time of the next possible attempt of a queue with a rate (empty key), or of an order key with a rate.
CREATE TABLE cleave.paces (
    queue    text   COLLATE "C" NOT NULL,
    key      text   COLLATE "C" NOT NULL,
    next_us  bigint NOT NULL,
    PRIMARY KEY (queue, key)
);

CREATE INDEX paces_next ON cleave.paces (next_us);

CREATE TABLE cleave.topics (
    name          text   COLLATE "C" PRIMARY KEY,
    last_offset   bigint NOT NULL DEFAULT 0,
    retention_ms  bigint NOT NULL,
    messages_max  bigint NOT NULL,
    dedupe_ms     bigint NOT NULL
);

-- Published messages. Their offsets have no gaps.
CREATE TABLE cleave.topic_messages (
    topic           text    COLLATE "C" NOT NULL,
    message_offset  bigint  NOT NULL,
    published_ms    bigint  NOT NULL,
    delay_ms        bigint  NOT NULL,
    priority        integer NOT NULL,
    order_key       text    COLLATE "C",
    envelope        text    NOT NULL,
    body            bytea   NOT NULL,
    PRIMARY KEY (topic, message_offset)
);

-- Queues that receive the messages of a topic.
CREATE TABLE cleave.subscriptions (
    queue     text   COLLATE "C" PRIMARY KEY,
    topic     text   COLLATE "C" NOT NULL,
    -- Offset of the last message that the queue has received.
    received  bigint NOT NULL,
    -- Time at which a machine last had the subscription in its configuration.
    seen_ms   bigint NOT NULL
);
