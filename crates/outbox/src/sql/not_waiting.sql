-- Excludes the publishes to the full destinations $1, and the later rows for the same messages. Unlike a self-join, a
-- window cannot get a plan that takes quadratic time.
id = ANY(ARRAY(
    SELECT id FROM (
        SELECT id, message_id, is_full,
            bool_or(is_full) OVER (PARTITION BY message_id COLLATE "C" ORDER BY id) AS follows_full
        FROM outbox, coalesce(
            action = 'publish' AND coalesce('exchange ' || exchange, 'queue ' || queue) = ANY($1), false
        ) AS is_full
    ) AS marked
    WHERE NOT is_full AND (follows_full AND message_id <> '') IS NOT TRUE
    ORDER BY id LIMIT $2
))
