-- Topics, and the work that any machine does for all: feeding subscribed queues and deleting old data. The locking
-- rules are in create_message_functions. Additionally, the row of a subscription is locked before any key. Owner:
-- server/crates/queue-engines/src/postgres/store/topics.rs.

-- Appends messages to topics. Each dedupe key occurs only once in a call. Returns the offset of each message, or of the
-- earlier one with its dedupe key, and whether the topic had room for it.
--
-- Publishers of a topic wait for each other. So offsets have no gaps and become visible in order, and a queue that has
-- received one offset can never miss a smaller one.
CREATE FUNCTION cleave.publish(
    _topics text[], _priorities integer[], _delays bigint[], _dedupe_keys text[], _order_keys text[], _envelopes text[],
    _bodies bytea[]
) RETURNS TABLE (_place bigint, _offset bigint, _accepted boolean)
LANGUAGE plpgsql AS $$
DECLARE
    _now bigint;
BEGIN
    PERFORM cleave.lock_keys(ARRAY(SELECT '/' || t.name FROM unnest(_topics) AS t (name)), _dedupe_keys);
    PERFORM t.name FROM cleave.topics t WHERE t.name = ANY (_topics) ORDER BY t.name FOR UPDATE;
    _now := cleave.now_ms();
    RETURN QUERY
    WITH rooms AS MATERIALIZED (
        -- Messages that all queues have received take no room, because they can be deleted.
        SELECT t.name, t.last_offset, t.dedupe_ms, t.messages_max - t.last_offset + (
            SELECT min(s.received) FROM cleave.subscriptions s WHERE s.topic = t.name
        ) AS room
        FROM cleave.topics t
        WHERE t.name = ANY (_topics)
    ), ranked AS MATERIALIZED (
        SELECT i.*, r.last_offset, r.dedupe_ms, coalesce(r.room, 9223372036854775807) AS room, d.message_id AS first_offset,
            row_number() OVER (PARTITION BY i.topic, (d.message_id IS NULL) ORDER BY i.place) AS nth
        FROM unnest(_topics, _priorities, _delays, _dedupe_keys, _order_keys, _envelopes, _bodies) WITH ORDINALITY
            AS i (topic, priority, delay_ms, dedupe_key, order_key, envelope, body, place)
        JOIN rooms r ON r.name = i.topic
        LEFT JOIN LATERAL (
            SELECT k.message_id FROM cleave.dedupe_keys k
            WHERE k.queue = '/' || i.topic AND k.key = i.dedupe_key AND k.until_ms > _now
            LIMIT 1
        ) AS d ON true
    ), stored AS (
        INSERT INTO cleave.topic_messages (
            topic, message_offset, published_ms, delay_ms, priority, order_key, envelope, body
        )
        SELECT r.topic, r.last_offset + r.nth, _now, r.delay_ms, r.priority, r.order_key, r.envelope, r.body
        FROM ranked r
        WHERE r.first_offset IS NULL AND r.nth <= r.room
    ), remembered AS (
        INSERT INTO cleave.dedupe_keys (queue, key, message_id, until_ms, check_ms)
        SELECT '/' || r.topic, r.dedupe_key, r.last_offset + r.nth, _now + r.dedupe_ms, _now + r.dedupe_ms
        FROM ranked r
        WHERE r.first_offset IS NULL AND r.nth <= r.room AND r.dedupe_key IS NOT NULL
        ON CONFLICT (queue, key) DO UPDATE
        SET message_id = excluded.message_id, until_ms = excluded.until_ms, check_ms = excluded.check_ms
    ), moved AS (
        UPDATE cleave.topics t SET last_offset = t.last_offset + n.messages
        FROM (
            SELECT r.topic, count(*) AS messages FROM ranked r
            WHERE r.first_offset IS NULL AND r.nth <= r.room
            GROUP BY r.topic
        ) AS n
        WHERE t.name = n.topic
    )
    SELECT r.place, coalesce(r.first_offset, r.last_offset + r.nth), r.first_offset IS NOT NULL OR r.nth <= r.room
    FROM ranked r;
END
$$;

-- Returns the offset before the first message that a queue receives when it starts at a position of a topic.
-- Kinds: 0 earliest, 1 latest, 2 offset, 3 time.
CREATE FUNCTION cleave.offset_before(_topic text, _kind smallint, _value bigint) RETURNS bigint
LANGUAGE plpgsql SET enable_sort = off AS $$
DECLARE
    _last bigint;
    _oldest bigint;
    _first bigint;
BEGIN
    SELECT t.last_offset INTO _last FROM cleave.topics t WHERE t.name = _topic;
    SELECT m.message_offset INTO _oldest FROM cleave.topic_messages m
    WHERE m.topic = _topic
    ORDER BY m.message_offset
    LIMIT 1;
    IF _kind = 1 OR _oldest IS NULL THEN
        RETURN coalesce(_last, 0);
    END IF;
    _first := _oldest;
    IF _kind = 2 THEN
        _first := _value;
    ELSIF _kind = 3 THEN
        SELECT m.message_offset INTO _first FROM cleave.topic_messages m
        WHERE m.topic = _topic AND m.published_ms >= _value
        ORDER BY m.message_offset
        LIMIT 1;
    END IF;
    RETURN least(greatest(coalesce(_first, _last + 1), _oldest) - 1, _last);
END
$$;

-- Returns the number of messages that a queue can take from its topic now. A queue gets at most 1,000 messages ahead,
-- so that a slow one needs little space.
CREATE FUNCTION cleave.topic_room(_queue text) RETURNS bigint
LANGUAGE plpgsql AS $$
DECLARE
    _room bigint;
BEGIN
    SELECT least(q.messages_max - coalesce((
        SELECT sum(c.messages) FROM cleave.counts c WHERE c.queue = q.name
    ), 0), t.last_offset - s.received) INTO _room
    FROM cleave.subscriptions s
    JOIN cleave.topics t ON t.name = s.topic
    JOIN cleave.queues q ON q.name = s.queue
    WHERE s.queue = _queue AND s.received < t.last_offset;
    IF _room IS NULL OR _room <= 0 THEN
        RETURN 0;
    END IF;
    RETURN greatest(0, least(_room, 1000 - (
        SELECT count(*) FROM (
            SELECT FROM cleave.messages m WHERE m.queue = _queue AND m.state < 4 LIMIT 1000
        ) AS u
    )));
END
$$;

-- Copies the next messages of a topic into a queue: not more than 16 MiB, so that it does not take long. Returns their
-- number.
CREATE FUNCTION cleave.feed(_queue text) RETURNS bigint
LANGUAGE plpgsql SET enable_sort = off AS $$
DECLARE
    _settings cleave.queues;
    _subscription cleave.subscriptions;
    _now bigint;
    _room bigint;
    _head bigint;
    _last bigint;
    _keys text[];
    _count bigint;
BEGIN
    IF cleave.topic_room(_queue) = 0 THEN
        RETURN 0;
    END IF;
    -- If another machine has the lock, it does the work.
    SELECT * INTO _subscription FROM cleave.subscriptions s WHERE s.queue = _queue FOR UPDATE SKIP LOCKED;
    IF NOT FOUND THEN
        RETURN 0;
    END IF;
    _room := cleave.topic_room(_queue);
    SELECT t.last_offset INTO _head FROM cleave.topics t WHERE t.name = _subscription.topic;
    SELECT max(n.message_offset), array_agg(n.order_key) INTO _last, _keys
    FROM (
        SELECT s.message_offset, s.order_key, sum(s.bytes) OVER (ORDER BY s.message_offset) - s.bytes AS bytes_before
        FROM (
            SELECT m.message_offset, m.order_key, octet_length(m.body) AS bytes FROM cleave.topic_messages m
            WHERE m.topic = _subscription.topic AND m.message_offset > _subscription.received
            ORDER BY m.message_offset
            LIMIT _room
        ) AS s
    ) AS n
    WHERE n.bytes_before < 16777216;
    IF _last IS NULL THEN
        -- The rest of the topic was deleted.
        UPDATE cleave.subscriptions s SET received = _head WHERE s.queue = _queue AND _room > 0;
        RETURN 0;
    END IF;
    PERFORM cleave.lock_keys(array_fill(_queue, ARRAY[cardinality(_keys)]), _keys);
    SELECT * INTO _settings FROM cleave.queues q WHERE q.name = _queue;
    _now := cleave.now_ms();
    INSERT INTO cleave.messages (
        id, queue, state, priority, due_ms, enqueued_ms, backoff_ms, timeout_ms, tries, backoff_grows, order_key, topic,
        envelope, body
    )
    SELECT nextval('cleave.message_ids'), _queue,
        CASE WHEN m.order_key IS NOT NULL THEN 3 WHEN m.published_ms + m.delay_ms > _now THEN 2 ELSE 0 END,
        m.priority, greatest(m.published_ms + m.delay_ms, _now), m.published_ms, _settings.backoff_ms,
        _settings.timeout_ms, _settings.copy_tries, _settings.backoff_grows, m.order_key, m.topic, m.envelope, m.body
    FROM (
        SELECT * FROM cleave.topic_messages t
        WHERE t.topic = _subscription.topic AND t.message_offset > _subscription.received AND t.message_offset <= _last
        ORDER BY t.message_offset
    ) AS m;
    GET DIAGNOSTICS _count = ROW_COUNT;
    INSERT INTO cleave.counts AS c (queue, shard, messages) VALUES (_queue, pg_backend_pid() & 31, _count)
    ON CONFLICT (queue, shard) DO UPDATE SET messages = c.messages + excluded.messages;
    UPDATE cleave.subscriptions s SET received = _last WHERE s.queue = _queue;
    PERFORM cleave.start_next(array_fill(_queue, ARRAY[cardinality(_keys)]), _keys);
    RETURN _count;
END
$$;

-- Returns for each of the queues in how many ms a message can be leased or its state has to be changed, 0 if at once.
-- Queues where nothing will happen by itself are missing.
CREATE FUNCTION cleave.next_events(_queues text[]) RETURNS TABLE (_queue text, _wait_ms bigint)
LANGUAGE plpgsql SET enable_sort = off AS $$
DECLARE
    _now bigint := cleave.now_ms();
BEGIN
    RETURN QUERY
    SELECT e.name, greatest(e.due_ms - _now, (
        SELECT (p.next_us + 999) / 1000 - _now FROM cleave.paces p WHERE p.queue = e.name AND p.key = ''
    ), 0)
    FROM (
        SELECT q.name, CASE
            WHEN EXISTS (SELECT FROM cleave.messages m WHERE m.queue = q.name AND m.state = 0) THEN 0
            WHEN cleave.topic_room(q.name) > 0 THEN 0
            ELSE least(
                (SELECT m.due_ms FROM cleave.messages m
                    WHERE m.queue = q.name AND m.state = 1 ORDER BY m.due_ms LIMIT 1),
                (SELECT m.due_ms FROM cleave.messages m
                    WHERE m.queue = q.name AND m.state = 2 ORDER BY m.due_ms LIMIT 1)
            )
        END AS due_ms
        FROM cleave.queues q
        WHERE q.name = ANY (_queues) AND NOT q.paused
        OFFSET 0
    ) AS e
    WHERE e.due_ms IS NOT NULL;
END
$$;

-- Returns the queues in which a lease or delay has ended, or that can receive messages of their topic.
CREATE FUNCTION cleave.overdue_queues() RETURNS TABLE (_queue text)
LANGUAGE plpgsql SET enable_sort = off AS $$
DECLARE
    _now bigint := cleave.now_ms();
BEGIN
    RETURN QUERY
    SELECT q.name FROM cleave.queues q
    WHERE cleave.topic_room(q.name) > 0 OR _now >= least(
        (SELECT m.due_ms FROM cleave.messages m WHERE m.queue = q.name AND m.state = 1 ORDER BY m.due_ms LIMIT 1),
        (SELECT m.due_ms FROM cleave.messages m WHERE m.queue = q.name AND m.state = 2 ORDER BY m.due_ms LIMIT 1)
    );
END
$$;

-- Deletes messages that all queues have received and that are too old or too many. Returns their number.
CREATE FUNCTION cleave.trim_topic(_topic text) RETURNS bigint
LANGUAGE plpgsql SET enable_sort = off AS $$
DECLARE
    _settings cleave.topics;
    _now bigint := cleave.now_ms();
    _received bigint;
    _last bigint;
    _count bigint;
BEGIN
    SELECT * INTO _settings FROM cleave.topics t WHERE t.name = _topic;
    SELECT max(o.message_offset) INTO _last
    FROM (
        SELECT m.message_offset, m.published_ms FROM cleave.topic_messages m
        WHERE m.topic = _topic
        ORDER BY m.message_offset
        LIMIT 1000
    ) AS o
    WHERE o.published_ms <= _now - _settings.retention_ms
        OR o.message_offset <= _settings.last_offset - _settings.messages_max;
    IF _last IS NULL THEN
        RETURN 0;
    END IF;
    -- The lock keeps a replay from going back to messages that are being deleted.
    SELECT min(s.received) INTO _received
    FROM (SELECT r.received FROM cleave.subscriptions r WHERE r.topic = _topic FOR SHARE) AS s;
    DELETE FROM cleave.topic_messages m
    WHERE m.topic = _topic AND m.message_offset <= least(_last, coalesce(_received, _last));
    GET DIAGNOSTICS _count = ROW_COUNT;
    RETURN _count;
END
$$;

-- Deletes what is no longer needed: done messages after their time and all but the newest 10,000 of each queue,
-- forgotten dedupe keys, unused rates, and subscriptions that no machine has had for a week. Returns true if there may
-- be more to delete. Only one machine does this at a time.
CREATE FUNCTION cleave.purge() RETURNS boolean
LANGUAGE plpgsql SET enable_sort = off AS $$
DECLARE
    _now bigint := cleave.now_ms();
    _ids bigint[];
    _forgotten tid[];
    _unfinished tid[];
BEGIN
    IF NOT pg_try_advisory_xact_lock(1129071937, 65) THEN
        RETURN false;
    END IF;
    SELECT array_agg(d.id) INTO _ids
    FROM cleave.queues q
    CROSS JOIN LATERAL (
        (SELECT m.id FROM cleave.messages m
            WHERE m.queue = q.name AND m.state = 4 AND m.due_ms <= _now - q.keep_done_ms
            ORDER BY m.due_ms LIMIT 1000)
        UNION
        (SELECT m.id FROM cleave.messages m
            WHERE m.queue = q.name AND m.state = 4
            ORDER BY m.due_ms DESC OFFSET 10000 LIMIT 1000)
    ) AS d;
    DELETE FROM cleave.messages m WHERE m.id = ANY (_ids) AND m.state + 0 = 4;
    SELECT coalesce(array_agg(k.place) FILTER (WHERE NOT k.unfinished), '{}'),
        coalesce(array_agg(k.place) FILTER (WHERE k.unfinished), '{}')
    INTO _forgotten, _unfinished
    FROM (
        SELECT d.ctid AS place, d.queue NOT LIKE '/%' AND EXISTS (
            SELECT FROM cleave.messages m WHERE m.id = d.message_id AND m.state + 0 < 4
        ) AS unfinished
        FROM cleave.dedupe_keys d
        WHERE d.check_ms <= _now
        ORDER BY d.check_ms
        LIMIT 1000
        FOR UPDATE OF d SKIP LOCKED
    ) AS k;
    DELETE FROM cleave.dedupe_keys d WHERE d.ctid = ANY (_forgotten);
    UPDATE cleave.dedupe_keys d SET check_ms = _now + 600000 WHERE d.ctid = ANY (_unfinished);
    DELETE FROM cleave.paces p WHERE p.ctid = ANY (ARRAY(
        SELECT r.ctid FROM cleave.paces r
        WHERE r.next_us <= (_now - 60000) * 1000
        ORDER BY r.next_us
        LIMIT 1000
        FOR UPDATE SKIP LOCKED
    ));
    DELETE FROM cleave.subscriptions s WHERE s.queue = ANY (ARRAY(
        SELECT r.queue FROM cleave.subscriptions r WHERE r.seen_ms <= _now - 604800000 FOR UPDATE SKIP LOCKED
    ));
    RETURN coalesce(cardinality(_ids), 0) >= 1000 OR cardinality(_forgotten) + cardinality(_unfinished) >= 1000;
END
$$;
