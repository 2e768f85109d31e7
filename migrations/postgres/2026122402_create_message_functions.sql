-- Changes of messages that need more than one statement. Each call of a function is one transaction and one round trip,
-- so no lock is held while a machine is slow or gone. Owner: server/crates/queue-engines/src/postgres/store.rs.
--
-- Locking rules. Each transaction takes its locks in this order, so none waits for another in a circle:
-- 1. Keys. The messages of an order key become blocked or active (ready, leased, delayed) only under the lock of the
--    key. Dedupe keys have such a lock too. A transaction takes all its key locks at once, in ascending order.
-- 2. Messages, in ascending order of their ids, or without waiting.
-- 3. Rows of `counts`, in ascending order of the queues.
-- 4. Blocked messages of the locked keys. Only an edit of a single message competes for them, and it needs no other
--    lock.
--
-- The isolation is READ COMMITTED, so each statement of a function sees everything that was committed before it began.
-- What a function reads after it has the lock of a key is therefore complete. Ids are assigned under this lock too, so
-- the messages of a key become visible in the order of their ids.
--
-- Variables and results begin with an underscore, so that they never collide with columns.

CREATE FUNCTION cleave.now_ms() RETURNS bigint
LANGUAGE sql AS $$
    SELECT floor(extract(epoch FROM clock_timestamp()) * 1000)::bigint
$$;

-- Takes the locks of order keys and dedupe keys. Keys share 64 locks, because Postgres can hold only few of them.
CREATE FUNCTION cleave.lock_keys(_queues text[], _keys text[]) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    _number integer;
BEGIN
    FOR _number IN
        SELECT DISTINCT hashtext(k.queue || '/' || k.key) & 63 AS number
        FROM unnest(_queues, _keys) AS k (queue, key)
        WHERE k.key IS NOT NULL
        ORDER BY number
    LOOP
        PERFORM pg_advisory_xact_lock(1129071937, _number);
    END LOOP;
END
$$;

-- Activates the next blocked messages of order keys, as many as can be processed at the same time. The caller has the
-- locks of the keys. Without a rate, all free places are filled. With a rate, only one message at a time waits for its
-- first attempt, and it is due when the rate allows it.
CREATE FUNCTION cleave.start_next(_queues text[], _keys text[]) RETURNS void
LANGUAGE plpgsql SET enable_sort = off AS $$
DECLARE
    _now bigint := cleave.now_ms();
    _ids bigint[];
    _earliest bigint[];
BEGIN
    SELECT array_agg(n.id), array_agg(greatest(p.next_ms, _now)) INTO _ids, _earliest
    FROM (
        SELECT DISTINCT u.queue, u.key FROM unnest(_queues, _keys) AS u (queue, key) WHERE u.key IS NOT NULL
    ) AS k
    JOIN cleave.queues q ON q.name = k.queue
    CROSS JOIN LATERAL (
        SELECT count(*) AS active, count(*) FILTER (WHERE a.state <> 1 AND a.attempt = 0) AS unstarted
        FROM (
            SELECT m.state, m.attempt FROM cleave.messages m
            WHERE m.queue = k.queue AND m.order_key = k.key AND m.state < 3
            ORDER BY m.state, m.id + 0
            LIMIT q.key_concurrency
        ) AS a
    ) AS c
    CROSS JOIN LATERAL (
        SELECT m.id FROM cleave.messages m
        WHERE m.queue = k.queue AND m.order_key = k.key AND m.state = 3
        ORDER BY m.id + 0
        LIMIT greatest(0, CASE
            WHEN q.key_interval_us IS NULL THEN q.key_concurrency - c.active
            ELSE least(q.key_concurrency - c.active, 1 - c.unstarted)
        END)
    ) AS n
    LEFT JOIN LATERAL (
        SELECT (r.next_us + 999) / 1000 AS next_ms FROM cleave.paces r WHERE r.queue = k.queue AND r.key = k.key
    ) AS p ON true;
    UPDATE cleave.messages m
    SET state = CASE WHEN greatest(m.due_ms, _earliest[array_position(_ids, m.id)]) > _now THEN 2 ELSE 0 END,
        due_ms = greatest(m.due_ms, _earliest[array_position(_ids, m.id)])
    WHERE m.id = ANY (_ids);
END
$$;

-- The same for messages of one queue that were just leased, because the rate of a key counts their starts.
CREATE FUNCTION cleave.start_followers(_queue text, _keys text[]) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    _queues text[] := array_fill(_queue, ARRAY[cardinality(_keys)]);
BEGIN
    PERFORM cleave.lock_keys(_queues, _keys);
    PERFORM cleave.start_next(_queues, _keys);
END
$$;

-- Stores messages. Each dedupe key occurs only once in a call. Returns the id of each message, or of the earlier one
-- with its dedupe key, and whether the queue had room for it.
CREATE FUNCTION cleave.enqueue(
    _queues text[], _priorities integer[], _tries integer[], _backoffs bigint[], _growths boolean[],
    _timeouts bigint[], _delays bigint[], _dedupe_keys text[], _order_keys text[], _envelopes text[], _bodies bytea[]
) RETURNS TABLE (_place bigint, _id bigint, _accepted boolean)
LANGUAGE plpgsql AS $$
DECLARE
    _now bigint;
BEGIN
    PERFORM cleave.lock_keys(_queues || _queues, _dedupe_keys || _order_keys);
    _now := cleave.now_ms();
    RETURN QUERY
    WITH rooms AS MATERIALIZED (
        SELECT q.name, q.dedupe_ms, q.messages_max - coalesce((
            SELECT sum(c.messages) FROM cleave.counts c WHERE c.queue = q.name
        ), 0) AS room
        FROM cleave.queues q
        WHERE q.name = ANY (_queues)
    ), input AS MATERIALIZED (
        SELECT i.*, nextval('cleave.message_ids') AS id
        FROM unnest(
            _queues, _priorities, _tries, _backoffs, _growths, _timeouts, _delays, _dedupe_keys, _order_keys, _envelopes,
            _bodies
        ) WITH ORDINALITY AS i (
            queue, priority, tries, backoff_ms, backoff_grows, timeout_ms, delay_ms, dedupe_key, order_key, envelope,
            body, place
        )
    ), ranked AS MATERIALIZED (
        SELECT i.*, r.dedupe_ms, r.room, d.message_id AS first_id,
            row_number() OVER (PARTITION BY i.queue, (d.message_id IS NULL) ORDER BY i.place) AS nth
        FROM input i
        JOIN rooms r ON r.name = i.queue
        LEFT JOIN LATERAL (
            SELECT k.message_id FROM cleave.dedupe_keys k
            WHERE k.queue = i.queue AND k.key = i.dedupe_key AND (
                k.until_ms > _now
                OR EXISTS (SELECT FROM cleave.messages m WHERE m.id = k.message_id AND m.state + 0 < 4)
            )
            LIMIT 1
        ) AS d ON true
    ), stored AS (
        INSERT INTO cleave.messages (
            id, queue, state, priority, due_ms, enqueued_ms, backoff_ms, timeout_ms, tries, backoff_grows, order_key,
            envelope, body
        )
        SELECT r.id, r.queue, CASE WHEN r.order_key IS NOT NULL THEN 3 WHEN r.delay_ms > 0 THEN 2 ELSE 0 END,
            r.priority, _now + r.delay_ms, _now, r.backoff_ms, r.timeout_ms, r.tries, r.backoff_grows, r.order_key,
            r.envelope, r.body
        FROM ranked r
        WHERE r.first_id IS NULL AND r.nth <= r.room
    ), remembered AS (
        INSERT INTO cleave.dedupe_keys (queue, key, message_id, until_ms, check_ms)
        SELECT r.queue, r.dedupe_key, r.id, _now + r.dedupe_ms, _now + r.dedupe_ms
        FROM ranked r
        WHERE r.first_id IS NULL AND r.nth <= r.room AND r.dedupe_key IS NOT NULL
        ON CONFLICT (queue, key) DO UPDATE
        SET message_id = excluded.message_id, until_ms = excluded.until_ms, check_ms = excluded.check_ms
    ), counted AS (
        INSERT INTO cleave.counts AS c (queue, shard, messages)
        SELECT r.queue, pg_backend_pid() & 31, count(*)
        FROM ranked r
        WHERE r.first_id IS NULL AND r.nth <= r.room
        GROUP BY r.queue
        ORDER BY r.queue
        ON CONFLICT (queue, shard) DO UPDATE SET messages = c.messages + excluded.messages
    )
    SELECT r.place, coalesce(r.first_id, r.id), r.first_id IS NOT NULL OR r.nth <= r.room FROM ranked r;
    IF cardinality(array_remove(_order_keys, NULL)) > 0 THEN
        PERFORM cleave.start_next(_queues, _order_keys);
    END IF;
END
$$;

-- Makes delayed messages of a queue ready whose time has come. Returns their number.
CREATE FUNCTION cleave.end_delays(_queue text) RETURNS bigint
LANGUAGE plpgsql SET enable_sort = off AS $$
DECLARE
    _now bigint := cleave.now_ms();
    _ids bigint[];
BEGIN
    SELECT array_agg(d.id) INTO _ids
    FROM (
        SELECT m.id FROM cleave.messages m
        WHERE m.queue = _queue AND m.state = 2 AND m.due_ms <= _now
        ORDER BY m.due_ms
        LIMIT 1000
        FOR UPDATE SKIP LOCKED
    ) AS d;
    IF _ids IS NULL THEN
        RETURN 0;
    END IF;
    UPDATE cleave.messages m SET state = 0 WHERE m.id = ANY (_ids);
    RETURN cardinality(_ids);
END
$$;

-- Leases the next messages of a queue. Attempts of a queue with a rate are spread evenly. Those that fall into the same
-- 10 ms can start together, because otherwise each would need its own transaction.
CREATE FUNCTION cleave.lease(_queue text, _count bigint, _length_ms bigint) RETURNS TABLE (
    _id bigint, _lease integer, _attempt integer, _tries integer, _until_ms bigint, _timeout_ms bigint,
    _enqueued_ms bigint, _due_ms bigint, _priority integer, _order_key text, _topic text, _envelope text, _body bytea
)
LANGUAGE plpgsql SET enable_sort = off AS $$
DECLARE
    _settings cleave.queues;
    _now bigint;
    _next_us bigint;
    _ids bigint[];
    _dues bigint[];
    _keys text[];
BEGIN
    SELECT * INTO _settings FROM cleave.queues q WHERE q.name = _queue;
    IF NOT FOUND OR _settings.paused THEN
        RETURN;
    END IF;
    PERFORM cleave.end_delays(_queue);
    IF _settings.interval_us IS NOT NULL THEN
        IF NOT EXISTS (SELECT FROM cleave.messages m WHERE m.queue = _queue AND m.state = 0) THEN
            RETURN;
        END IF;
        -- This also locks the row, so that all machines share the rate.
        INSERT INTO cleave.paces AS p (queue, key, next_us) VALUES (_queue, '', 0)
        ON CONFLICT (queue, key) DO UPDATE SET next_us = p.next_us
        RETURNING p.next_us INTO _next_us;
        _now := cleave.now_ms();
        IF _next_us > _now * 1000 THEN
            RETURN;
        END IF;
        _next_us := greatest(_next_us, _now * 1000 - 9999 / _settings.interval_us * _settings.interval_us);
        _count := least(_count, (_now * 1000 - _next_us) / _settings.interval_us + 1);
    END IF;
    _now := cleave.now_ms();
    SELECT array_agg(n.id), array_agg(n.due_ms), array_agg(n.order_key) INTO _ids, _dues, _keys
    FROM (
        SELECT m.id, m.due_ms, m.order_key FROM cleave.messages m
        WHERE m.queue = _queue AND m.state = 0
        ORDER BY m.priority DESC, m.id
        LIMIT _count
        FOR UPDATE SKIP LOCKED
    ) AS n;
    IF _ids IS NULL THEN
        RETURN;
    END IF;
    IF _settings.interval_us IS NOT NULL THEN
        UPDATE cleave.paces p SET next_us = _next_us + cardinality(_ids) * _settings.interval_us
        WHERE p.queue = _queue AND p.key = '';
    END IF;
    IF _settings.key_interval_us IS NOT NULL THEN
        INSERT INTO cleave.paces (queue, key, next_us)
        SELECT DISTINCT _queue, k.key, _now * 1000 + _settings.key_interval_us
        FROM unnest(_keys) AS k (key)
        WHERE k.key IS NOT NULL
        ORDER BY k.key
        ON CONFLICT (queue, key) DO UPDATE SET next_us = excluded.next_us;
    END IF;
    RETURN QUERY
    UPDATE cleave.messages m
    SET state = 1, attempt = m.attempt + 1, lease = m.lease + 1, due_ms = _now + _length_ms
    WHERE m.id = ANY (_ids)
    RETURNING m.id, m.lease, m.attempt, m.tries, m.due_ms, m.timeout_ms, m.enqueued_ms,
        _dues[array_position(_ids, m.id)], m.priority, m.order_key, m.topic, m.envelope, m.body;
END
$$;

-- The same delay as `Backoff::delay` in server/crates/queue-engines/src/backoff.rs.
CREATE FUNCTION cleave.backoff_ms(_first bigint, _grows boolean, _attempt integer) RETURNS bigint
LANGUAGE sql AS $$
    SELECT least(
        l.longest,
        least(l.longest, _first * CASE WHEN _grows THEN power(2, least(_attempt - 1, 31)) ELSE 1 END)
            * (1 + 0.2 * random())
    )::bigint
    FROM (SELECT greatest(_first, 900000)::double precision AS longest) AS l
$$;

-- Ends leases. Each id occurs only once in a call. Kinds: 0 done, 1 failed, 2 released, 3 failed and repeated after the
-- given delay, 4 failed and dead. `_expired` selects leases that have run out instead of valid ones.
--
-- Returns one row for each lease that could be ended: the new state, when the next attempt is due and how long that
-- takes, and the queue if one of its messages may be ready now.
CREATE FUNCTION cleave.settle(
    _ids bigint[], _leases integer[], _kinds smallint[], _delays bigint[], _traces text[], _codes text[], _errors text[],
    _expired boolean
) RETURNS TABLE (_id bigint, _state smallint, _due_ms bigint, _wait_ms bigint, _queue text)
LANGUAGE plpgsql AS $$
DECLARE
    _done bigint[] := ARRAY(SELECT s.id FROM unnest(_ids, _kinds) AS s (id, kind) WHERE s.kind = 0);
    _queues text[];
    _keys text[];
    _now bigint;
    _message record;
BEGIN
    SELECT array_agg(m.queue) FILTER (WHERE m.order_key IS NOT NULL),
        array_agg(m.order_key) FILTER (WHERE m.order_key IS NOT NULL)
    INTO _queues, _keys
    FROM cleave.messages m
    WHERE m.id = ANY (_ids);
    IF _queues IS NOT NULL THEN
        PERFORM cleave.lock_keys(_queues, _keys);
    END IF;
    IF cardinality(_done) < cardinality(_ids) THEN
        PERFORM m.id FROM cleave.messages m WHERE m.id = ANY (_ids) ORDER BY m.id FOR UPDATE;
    END IF;
    _now := cleave.now_ms();
    RETURN QUERY
    WITH done AS (
        UPDATE cleave.messages m
        SET state = 4, due_ms = _now, attempt_trace = coalesce(_traces[array_position(_ids, m.id)], m.attempt_trace)
        WHERE m.id = ANY (_done) AND m.state + 0 = 1
            AND m.lease = _leases[array_position(_ids, m.id)] AND m.due_ms > _now
        RETURNING m.id, m.queue, m.order_key
    ), counted AS (
        INSERT INTO cleave.counts AS c (queue, shard, messages)
        SELECT d.queue, pg_backend_pid() & 31, -count(*) FROM done d GROUP BY d.queue ORDER BY d.queue
        ON CONFLICT (queue, shard) DO UPDATE SET messages = c.messages + excluded.messages
    )
    SELECT d.id, 4::smallint, _now, 0::bigint, CASE WHEN d.order_key IS NOT NULL THEN d.queue END FROM done d;
    FOR _i IN 1 .. cardinality(_ids) LOOP
        CONTINUE WHEN _kinds[_i] = 0;
        SELECT m.queue, m.order_key, m.attempt, m.tries, m.backoff_ms, m.backoff_grows INTO _message
        FROM cleave.messages m
        WHERE m.id = _ids[_i] AND m.state + 0 = 1 AND m.lease = _leases[_i] AND (m.due_ms <= _now) = _expired;
        CONTINUE WHEN NOT FOUND;
        _id := _ids[_i];
        _state := CASE
            WHEN _kinds[_i] = 4 OR _kinds[_i] = 1 AND _message.attempt >= _message.tries THEN 5
            ELSE 2
        END;
        _wait_ms := CASE
            WHEN _state = 5 THEN 0
            WHEN _kinds[_i] IN (2, 3) THEN _delays[_i]
            ELSE cleave.backoff_ms(_message.backoff_ms, _message.backoff_grows, _message.attempt)
        END;
        IF _state = 2 AND _message.order_key IS NOT NULL THEN
            -- The rate of the key also counts repeated attempts.
            _wait_ms := greatest(_wait_ms, (
                SELECT (p.next_us + 999) / 1000 - _now FROM cleave.paces p
                WHERE p.queue = _message.queue AND p.key = _message.order_key
            ));
        END IF;
        _due_ms := _now + _wait_ms;
        _queue := CASE WHEN _wait_ms = 0 THEN _message.queue END;
        UPDATE cleave.messages m
        SET state = CASE WHEN _state = 2 AND _wait_ms = 0 THEN 0 ELSE _state END,
            due_ms = _now + _wait_ms,
            attempt = m.attempt - CASE WHEN _kinds[_i] = 2 THEN 1 ELSE 0 END,
            attempt_trace = coalesce(_traces[_i], m.attempt_trace),
            failures = CASE WHEN _kinds[_i] = 2 THEN m.failures ELSE array_append(m.failures, json_build_object(
                'lease', m.lease, 'ended_ms', _now, 'code', _codes[_i], 'message', _errors[_i], 'trace', _traces[_i]
            )::text) END
        WHERE m.id = _ids[_i];
        RETURN NEXT;
    END LOOP;
    IF _queues IS NOT NULL THEN
        PERFORM cleave.start_next(_queues, _keys);
    END IF;
END
$$;

-- Ends the attempts of a queue whose lease has run out, with an error. Returns their number.
CREATE FUNCTION cleave.end_expired_leases(_queue text, _code text, _error text) RETURNS bigint
LANGUAGE plpgsql SET enable_sort = off AS $$
DECLARE
    _now bigint := cleave.now_ms();
    _ids bigint[];
    _leases integer[];
    _size integer[];
BEGIN
    SELECT array_agg(e.id), array_agg(e.lease) INTO _ids, _leases
    FROM (
        SELECT m.id, m.lease FROM cleave.messages m
        WHERE m.queue = _queue AND m.state = 1 AND m.due_ms <= _now
        ORDER BY m.due_ms
        LIMIT 1000
    ) AS e;
    IF _ids IS NULL THEN
        RETURN 0;
    END IF;
    _size := ARRAY[cardinality(_ids)];
    RETURN (
        SELECT count(*) FROM cleave.settle(
            _ids, _leases, array_fill(1::smallint, _size), NULL, NULL, array_fill(_code, _size),
            array_fill(_error, _size), true
        )
    );
END
$$;

-- Makes dead messages ready again with all their tries. Returns their number.
CREATE FUNCTION cleave.retry_messages(_ids bigint[]) RETURNS bigint
LANGUAGE plpgsql AS $$
DECLARE
    _queues text[];
    _keys text[];
    _count bigint;
BEGIN
    SELECT array_agg(m.queue), array_agg(m.order_key) INTO _queues, _keys
    FROM cleave.messages m
    WHERE m.id = ANY (_ids);
    PERFORM cleave.lock_keys(_queues, _keys);
    UPDATE cleave.messages m
    SET state = CASE WHEN m.order_key IS NULL THEN 0 ELSE 3 END, attempt = 0, due_ms = cleave.now_ms()
    WHERE m.id = ANY (_ids) AND m.state + 0 = 5;
    GET DIAGNOSTICS _count = ROW_COUNT;
    PERFORM cleave.start_next(_queues, _keys);
    RETURN _count;
END
$$;

-- Deletes messages that are in one of the given states. Returns their number.
CREATE FUNCTION cleave.delete_messages(_ids bigint[], _states smallint[]) RETURNS bigint
LANGUAGE plpgsql AS $$
DECLARE
    _queues text[];
    _keys text[];
    _count bigint;
BEGIN
    SELECT array_agg(m.queue), array_agg(m.order_key) INTO _queues, _keys
    FROM cleave.messages m
    WHERE m.id = ANY (_ids);
    PERFORM cleave.lock_keys(_queues, _keys);
    WITH gone AS (
        DELETE FROM cleave.messages m
        WHERE m.id = ANY (_ids) AND m.state + 0 = ANY (_states)
        RETURNING m.queue, m.state
    ), counted AS (
        INSERT INTO cleave.counts AS c (queue, shard, messages)
        SELECT g.queue, pg_backend_pid() & 31, -count(*)
        FROM gone g
        WHERE g.state <> 4
        GROUP BY g.queue
        ORDER BY g.queue
        ON CONFLICT (queue, shard) DO UPDATE SET messages = c.messages + excluded.messages
    )
    SELECT count(*) INTO _count FROM gone;
    PERFORM cleave.start_next(_queues, _keys);
    RETURN _count;
END
$$;

-- Replaces the history of a message that was moved here and never leased. It can make the message dead.
CREATE FUNCTION cleave.set_history(
    _id bigint, _queue text, _attempt integer, _lease integer, _failures text[], _trace text, _dead boolean
) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    _queues text[] := ARRAY[_queue];
    _keys text[] := ARRAY(SELECT m.order_key FROM cleave.messages m WHERE m.id = _id);
BEGIN
    PERFORM cleave.lock_keys(_queues, _keys);
    UPDATE cleave.messages m
    SET attempt = _attempt, lease = _lease, failures = _failures,
        attempt_trace = coalesce(_trace, m.attempt_trace),
        due_ms = CASE WHEN _dead THEN cleave.now_ms() ELSE m.due_ms END,
        state = CASE WHEN _dead THEN 5 ELSE m.state END
    WHERE m.id = _id AND m.queue = _queue AND m.state + 0 IN (0, 2, 3, 5);
    PERFORM cleave.start_next(_queues, _keys);
END
$$;
