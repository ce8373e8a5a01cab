CREATE OR REPLACE FUNCTION {schema}.outbox_version() RETURNS integer LANGUAGE sql RETURN {version};

-- The ID tells the outboxes of several servers apart in `dwell status`.
IF to_regprocedure('{schema}.outbox_id()') IS NULL THEN
    EXECUTE format(
        'CREATE FUNCTION {schema}.outbox_id() RETURNS text LANGUAGE sql RETURN %L', left(gen_random_uuid()::text, 8)
    );
END IF;

-- Returns the reason why headers are invalid, or NULL. The message is due `wait_ms` after `created_ms`.
CREATE OR REPLACE FUNCTION {schema}.outbox_header_problem(headers jsonb, created_ms numeric, wait_ms numeric)
RETURNS text LANGUAGE plpgsql STABLE AS $$
DECLARE
    header record;
    name text;
    number numeric;
    header_count integer := 0;
    bytes bigint := 0;
BEGIN
    FOR header IN SELECT key, value FROM jsonb_each_text(headers) WHERE value IS NOT NULL LOOP
        header_count := header_count + 1;
        bytes := bytes + octet_length(header.key) + octet_length(header.value);
        IF octet_length(header.key) NOT BETWEEN 1 AND 255 THEN
            RETURN format('the name of a header must have 1 to 255 bytes (got %s)', octet_length(header.key));
        END IF;
        name := translate(lower(header.key COLLATE "C"), '_', '-');
        IF starts_with(name, 'x-dwell-') AND header.key NOT IN ({known_headers}) THEN
            RETURN format('the header `%s` is unknown; the prefix x-dwell- is reserved', header.key);
        END IF;
        IF starts_with(name, 'dwell-push-') AND header.key COLLATE "C" !~ '^dwell-push-(path|queue|header-.+)$' THEN
            RETURN format('the header `%s` is unknown; the prefix dwell-push- is reserved', header.key);
        END IF;
        CONTINUE WHEN name NOT IN ({delay_headers}, {due_time_headers}) OR header.value = '';
        -- A value that is not a number could mean any time.
        number := CASE WHEN header.value ~ '^[+-]?([0-9]{1,99}([.][0-9]{0,99})?|[.][0-9]{1,99})([eE][+-]?[0-9]{1,2})?$'
            THEN header.value::numeric ELSE 'Infinity' END;
        IF name IN ({due_time_headers}) THEN
            -- A time before 2001 is usually a delay or in seconds, so it has not passed.
            number := CASE WHEN number > 0 AND number < 1e12 THEN 'Infinity' ELSE number - created_ms END;
        END IF;
        IF number > wait_ms THEN
            RETURN format(
                'the header `%s` (got %L) asks for a longer wait than the %s ms from the row''s `created_at` to its due '
                'time; set a `delay` that is long enough, or remove the header',
                header.key, left(header.value, 64), floor(wait_ms)
            );
        END IF;
    END LOOP;
    RETURN CASE
        WHEN header_count > 256 THEN format('`headers` must have at most 256 entries (got %s)', header_count)
        WHEN bytes > 65536 THEN format('`headers` must have at most 65536 bytes (got %s)', bytes)
    END;
END $$;

-- Returns the reason why no configuration of Dwell could apply a row, or NULL.
CREATE OR REPLACE FUNCTION {schema}.outbox_problem(
    created_at timestamptz, action text, queue text, message_id text, delay interval, due_at timestamptz,
    exchange text, routing_key text, body_bytes integer, headers jsonb, content_type text, priority integer,
    group_key text, dedupe_id text, on_conflict text, ttl interval,
    calendar text, time_zone text, working_time interval, working_days integer,
    correlation_id text, reply_to text, is_unique boolean, max_wait interval, expires_at timestamptz
) RETURNS text LANGUAGE plpgsql STABLE AS $$
DECLARE
    horizon CONSTANT interval := '87600 hours';
    due timestamptz;
    problem text;
BEGIN
    IF getdatabaseencoding() <> 'UTF8' THEN
        BEGIN
            PERFORM convert_to(concat_ws(
                ' ', action, queue, message_id, exchange, routing_key, headers, content_type, group_key, dedupe_id,
                on_conflict, calendar, time_zone, correlation_id, reply_to
            ), 'UTF8');
        EXCEPTION WHEN character_not_in_repertoire OR untranslatable_character THEN
            RETURN 'all text must be convertible to UTF-8: ' || SQLERRM;
        END;
    END IF;
    problem := CASE
        WHEN action NOT IN ('publish', 'recall', 'reschedule') THEN
            format('`action` must be publish, recall or reschedule (got %L)', left(action, 64))
        WHEN action = 'publish' AND (
            (queue IS NULL) = (exchange IS NULL) OR '' IN (queue, exchange) OR queue IS NOT NULL AND routing_key <> ''
        ) THEN
            'a publish needs either a nonempty `queue`, or a nonempty `exchange` with an optional `routing_key`'
        WHEN action <> 'publish' AND (queue <> '' AND message_id <> '') IS NOT TRUE THEN
            format('a %s needs `queue` and `message_id`', action)
        WHEN greatest(
            octet_length(queue), octet_length(message_id), octet_length(exchange), octet_length(routing_key),
            octet_length(content_type), octet_length(group_key), octet_length(dedupe_id),
            octet_length(correlation_id), octet_length(reply_to)
        ) > 255 THEN
            '`queue`, `message_id`, `exchange`, `routing_key`, `content_type`, `group_key`, `dedupe_id`, '
            '`correlation_id` and `reply_to` must each have at most 255 bytes'
        WHEN concat(queue, exchange, calendar) COLLATE "C" ~ CASE getdatabaseencoding()
            WHEN 'UTF8' THEN E'[[:cntrl:]\\x80-\\x9f]' ELSE '[[:cntrl:]]' END
        THEN
            '`queue`, `exchange` and `calendar` must not contain control characters'
        WHEN body_bytes > 32 << 20 THEN
            format('`body` must have at most 32 MiB (got %s bytes)', body_bytes)
        WHEN delay IS NOT NULL AND due_at IS NOT NULL THEN
            '`delay` and `due_at` cannot both be set'
        WHEN action = 'reschedule' AND delay IS NULL AND due_at IS NULL AND calendar IS NULL THEN
            'a reschedule needs `delay`, `due_at` or `calendar`'
        WHEN calendar IS NULL AND num_nonnulls(time_zone, working_time, working_days) > 0 THEN
            '`time_zone`, `working_time` and `working_days` need `calendar`'
        WHEN calendar = '' OR greatest(octet_length(calendar), octet_length(time_zone)) > 255 THEN
            '`calendar` must have 1 to 255 bytes, and `time_zone` at most 255'
        WHEN extract(epoch FROM working_time) NOT BETWEEN 0 AND extract(epoch FROM horizon) THEN
            format('`working_time` must be 0 to 3650 days (got %s)', working_time)
        WHEN working_days NOT BETWEEN 0 AND 3650 THEN
            format('`working_days` must be 0 to 3650 (got %s)', working_days)
        WHEN extract(epoch FROM working_time) > 0 AND working_days > 0 THEN
            '`working_time` and `working_days` cannot both be set'
        WHEN created_at NOT BETWEEN '1980-01-01Z' AND '9000-01-01Z' THEN
            format('`created_at` must be the time of the insert (got %s)', created_at)
        WHEN delay NOT BETWEEN -horizon AND horizon THEN
            format('`delay` must be at most 3650 days (got %s)', delay)
        WHEN extract(epoch FROM ttl) NOT BETWEEN 0.001 AND extract(epoch FROM horizon) THEN
            format('`ttl` must be 1 millisecond to 3650 days (got %s)', ttl)
        WHEN priority NOT BETWEEN 0 AND 255 THEN
            format('`priority` must be 0 to 255 (got %s)', priority)
        WHEN on_conflict NOT IN ('keep', 'replace', 'replace_body', 'replace_due_time') THEN
            format('`on_conflict` must be keep, replace, replace_body or replace_due_time (got %L)', left(on_conflict, 64))
        WHEN on_conflict IS NOT NULL AND action = 'publish' AND (coalesce(message_id, '') = '' OR dedupe_id <> '') THEN
            '`on_conflict` needs `message_id`, and cannot be combined with `dedupe_id`'
        WHEN is_unique AND coalesce(dedupe_id, '') = '' THEN
            '`is_unique` needs `dedupe_id`'
        WHEN max_wait IS NOT NULL AND (on_conflict IN ('replace', 'replace_due_time')) IS NOT TRUE THEN
            '`max_wait` needs `on_conflict` to be replace or replace_due_time'
        WHEN max_wait IS NOT NULL AND num_nonnulls(due_at, calendar) > 0 THEN
            '`max_wait` cannot be combined with `due_at` or `calendar`; use `delay`'
        WHEN extract(epoch FROM max_wait) NOT BETWEEN 0.001 AND extract(epoch FROM horizon) THEN
            format('`max_wait` must be 1 millisecond to 3650 days (got %s)', max_wait)
        WHEN max_wait < delay THEN
            format('`max_wait` must be at least the `delay` of %s (got %s)', delay, max_wait)
        WHEN jsonb_typeof(headers) NOT IN ('object', 'null') THEN
            format('`headers` must be a JSON object (got a JSON %s)', jsonb_typeof(headers))
    END;
    IF problem IS NOT NULL THEN
        RETURN problem;
    END IF;
    -- The constraint is checked again on each update, so a valid row must stay valid as time passes.
    due := coalesce(due_at, (created_at AT TIME ZONE 'UTC' + delay) AT TIME ZONE 'UTC', created_at);
    IF due NOT BETWEEN created_at - horizon AND clock_timestamp() + horizon THEN
        RETURN format('`due_at` or the end of `delay` must be within 3650 days of now (got %s)', due);
    END IF;
    IF expires_at NOT BETWEEN created_at - horizon AND clock_timestamp() + horizon THEN
        RETURN format('`expires_at` must be within 3650 days of now (got %s)', expires_at);
    END IF;
    -- A delay is not compared, because it ends on Dwell's clock, which may be that of a test.
    IF expires_at <= due_at THEN
        RETURN format('`expires_at` must be after `due_at`, which is %s (got %s)', due_at, expires_at);
    END IF;
    IF action = 'publish' AND jsonb_typeof(headers) = 'object' THEN
        RETURN {schema}.outbox_header_problem(
            headers, 1000 * extract(epoch FROM created_at), 1000 * greatest(0, extract(epoch FROM due - created_at))
        );
    END IF;
    RETURN NULL;
END $$;

-- Raises an error that gives the reason, which a plain constraint cannot do. It is not called for NULL.
CREATE OR REPLACE FUNCTION {schema}.outbox_refuse(problem text) RETURNS text LANGUAGE plpgsql STRICT AS $$
BEGIN
    RAISE check_violation USING MESSAGE = 'invalid outbox row: ' || problem, CONSTRAINT = 'outbox_valid', TABLE = 'outbox';
END $$;

-- Locks the journal, and aborts the transaction unless it has the caller's lease and, if given, sequence number.
-- A relay that was started before an upgrade of the outbox is stopped too.
CREATE OR REPLACE FUNCTION {schema}.outbox_fence(lease text, sequence_number bigint, relay_version integer)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF relay_version <> {version} THEN
        RAISE 'the outbox has version {version}, but this relay supports only version %', relay_version;
    END IF;
    PERFORM FROM {schema}.outbox_journal
    WHERE revision = (SELECT max(revision) FROM {schema}.outbox_journal)
        AND lease_id = lease AND next_sequence = coalesce(sequence_number, next_sequence)
    FOR UPDATE;
    IF NOT FOUND THEN
        RAISE SQLSTATE '{superseded}' USING MESSAGE = 'another relay or an operator changed the outbox''s journal';
    END IF;
END $$;

-- Returns the rows that would not overtake a waiting row of their destination, message ID or group. The others start to
-- wait with that row. A publish to an exchange has no queue, and can reach any.
-- Each search starts at the previous row of its kind, so that it does not step over the same deleted rows again.
-- With `=` instead of `ANY`, PostgreSQL could scan all waiting rows by primary key.
CREATE OR REPLACE FUNCTION {schema}.outbox_mark_blocked(ids bigint[], OUT unblocked bigint[])
LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    lowest CONSTANT bigint := -9223372036854775807 - 1;
    this record;
    blocker text;
    predecessor bigint;
BEGIN
    unblocked := '{}';
    FOR this IN
        SELECT *,
            lag(id, 1, lowest) OVER (PARTITION BY destination ORDER BY id) AS previous_for_destination,
            lag(id, 1, lowest) OVER (PARTITION BY queue, message_id ORDER BY id) AS previous_for_message,
            lag(id, 1, lowest) OVER (PARTITION BY queue, group_key ORDER BY id) AS previous_in_group
        FROM (
            SELECT id, queue, message_id, CASE WHEN action = 'publish' THEN group_key END AS group_key,
                CASE WHEN action = 'publish' THEN coalesce('exchange ' || exchange, 'queue ' || queue)
                    ELSE 'recall ' || queue END AS destination
            FROM {schema}.outbox WHERE id = ANY(ids)
        ) AS examined
        ORDER BY id
    LOOP
        predecessor := NULL;
        SELECT waits_for INTO blocker FROM {schema}.outbox
        WHERE waits_for = ANY(ARRAY[this.destination]) AND id >= this.previous_for_destination AND id < this.id
        ORDER BY waits_for, id LIMIT 1;
        IF blocker IS NULL AND this.message_id <> '' THEN
            SELECT waits_for, coalesce(follows, id) INTO blocker, predecessor FROM {schema}.outbox
            WHERE waits_for <> '' AND message_id <> '' AND (queue = this.queue) IS NOT FALSE
                AND left(message_id, 255) = ANY(ARRAY[this.message_id]) AND id >= this.previous_for_message AND id < this.id
            ORDER BY left(message_id, 255) DESC, id DESC LIMIT 1;
        END IF;
        IF blocker IS NULL AND this.group_key <> '' AND this.queue IS NULL THEN
            SELECT waits_for, coalesce(follows, id) INTO blocker, predecessor FROM {schema}.outbox
            WHERE waits_for <> '' AND group_key <> '' AND left(group_key, 255) COLLATE "C" = ANY(ARRAY[this.group_key])
                AND id >= this.previous_in_group AND id < this.id
            ORDER BY left(group_key, 255) COLLATE "C" DESC, id DESC LIMIT 1;
        ELSIF blocker IS NULL AND this.group_key <> '' THEN
            SELECT earlier.* INTO blocker, predecessor FROM (VALUES (''), (this.queue)) AS queues (name), LATERAL (
                SELECT waits_for, coalesce(follows, id) FROM {schema}.outbox
                WHERE waits_for <> '' AND group_key <> '' AND left(coalesce(queue, ''), 255) = ANY(ARRAY[name])
                    AND left(group_key, 255) = this.group_key AND id >= this.previous_in_group AND id < this.id
                ORDER BY left(coalesce(queue, ''), 255) DESC, id DESC LIMIT 1
            ) AS earlier LIMIT 1;
        END IF;
        IF blocker IS NULL THEN
            unblocked := unblocked || this.id;
        ELSE
            UPDATE {schema}.outbox SET waits_for = blocker, follows = predecessor WHERE id = this.id;
        END IF;
    END LOOP;
END $$;

-- They have only their caller's privileges. Some databases withhold this default.
GRANT EXECUTE ON FUNCTION {schema}.outbox_version, {schema}.outbox_id, {schema}.outbox_header_problem,
    {schema}.outbox_problem, {schema}.outbox_refuse, {schema}.outbox_fence, {schema}.outbox_mark_blocked TO PUBLIC;
