-- Reads the first $2 rows that meet a condition on $1, and stops after 8 MiB.
SELECT id, content.*
FROM (
    SELECT *, sum(bytes) OVER (ORDER BY {order} ROWS UNBOUNDED PRECEDING) - bytes AS bytes_before
    FROM (
        SELECT *, coalesce(octet_length(body), 0)::float8 + octet_length(concat(
            action, queue, message_id, exchange, routing_key, headers, content_type, group_key, dedupe_id, on_conflict
        )) AS bytes
        FROM outbox WHERE {condition} ORDER BY {order} LIMIT $2
    ) AS sized
) AS summed
-- A row above 32 MiB is returned without its content.
LEFT JOIN LATERAL (
    SELECT action, queue, message_id,
        1000 * (date_part('epoch', created_at) + date_part('epoch', delay)),
        1000 * date_part('epoch', due_at),
        exchange, routing_key, body,
        coalesce(jsonb_typeof(headers), 'null') NOT IN ('object', 'null'),
        CASE WHEN jsonb_typeof(headers) = 'object' THEN
            ARRAY(SELECT unnest(ARRAY[key, value]) FROM jsonb_each_text(headers) WHERE value IS NOT NULL)
        END,
        content_type, priority, group_key, dedupe_id, on_conflict,
        1000 * date_part('epoch', ttl),
        -- The whole milliseconds that the message waits. Half a microsecond makes up for floating-point errors.
        floor(0.0005 + 1000 * coalesce(
            date_part('epoch', delay), date_part('epoch', due_at) - date_part('epoch', created_at)
        ))
    WHERE bytes <= 32 << 20
) AS content ON true
WHERE bytes_before < 8 << 20
ORDER BY {order}
