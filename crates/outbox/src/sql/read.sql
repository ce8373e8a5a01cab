-- Reads the rows with the IDs $1, and stops after 8 MiB. Times are in milliseconds.
SELECT id, action, queue, message_id,
    1000 * date_part('epoch', created_at AT TIME ZONE 'UTC' + delay) AS delayed_until,
    (1000 * extract(epoch FROM created_at AT TIME ZONE 'UTC' + delay - created_at AT TIME ZONE 'UTC'))::float8 AS delay,
    1000 * date_part('epoch', due_at) AS due_at,
    calendar, time_zone, 1000 * date_part('epoch', working_time) AS working_time, working_days,
    exchange, routing_key, body,
    CASE WHEN action = 'publish' AND jsonb_typeof(headers) = 'object' THEN
        ARRAY(SELECT unnest(ARRAY[key, value]) FROM jsonb_each_text(headers) WHERE value IS NOT NULL)
    END AS headers,
    content_type, priority, group_key, dedupe_id, on_conflict,
    1000 * date_part('epoch', ttl) AS ttl,
    correlation_id, reply_to, is_unique IS TRUE AS is_unique,
    (1000 * extract(epoch FROM max_wait))::float8 AS max_wait,
    (1000 * extract(epoch FROM expires_at))::float8 AS expires_at,
    last_error IS NOT NULL AS was_refused
FROM (
    SELECT *, sum(bytes) OVER (ORDER BY id ROWS UNBOUNDED PRECEDING) - bytes AS bytes_before
    FROM (
        SELECT *, coalesce(octet_length(body), 0)::float8 + octet_length(concat(
            action, queue, message_id, exchange, routing_key, headers, content_type, group_key, dedupe_id, on_conflict,
            calendar, time_zone, correlation_id, reply_to
        )) AS bytes
        FROM outbox WHERE id = ANY($1)
    ) AS sized
) AS summed
WHERE bytes_before < 8 << 20
ORDER BY id
