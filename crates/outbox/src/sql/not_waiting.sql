-- Excludes the publishes to the full destinations $1, the later rows that may concern the same messages, and the rest of
-- their groups. Unlike a self-join, a window cannot get a plan that takes quadratic time.
id = ANY(ARRAY(
    SELECT id FROM (
        SELECT id, follows_full
            OR group_key <> '' AND bool_or(follows_full) OVER (PARTITION BY queue, group_key ORDER BY id) AS waits
        FROM (
            SELECT id, queue, group_key, full_queue, message_id <> '' AND (
                min(full_queue) OVER earlier = ''
                OR coalesce(queue, min(full_queue) OVER earlier)
                    BETWEEN min(full_queue) OVER earlier AND max(full_queue) OVER earlier
            ) AS follows_full
            FROM outbox, LATERAL (
                -- An exchange can reach any queue, which the empty name stands for.
                SELECT CASE WHEN action = 'publish' AND coalesce('exchange ' || exchange, 'queue ' || queue) = ANY($1)
                    THEN coalesce(queue, '') END AS full_queue
                OFFSET 0 -- Evaluates this only once per row.
            ) AS destination
            WINDOW earlier AS (PARTITION BY message_id COLLATE "C" ORDER BY id)
        ) AS by_message
        WHERE full_queue IS NULL
    ) AS by_group
    WHERE waits IS NOT TRUE
    ORDER BY id LIMIT $2
))
