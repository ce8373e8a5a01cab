-- The first row that waits for each destination, found without reading the others.
WITH RECURSIVE heads AS (
    (SELECT waits_for, id, created_at, last_error_at FROM outbox WHERE waits_for > '' ORDER BY waits_for, id LIMIT 1)
    UNION ALL
    SELECT following.* FROM heads, LATERAL (
        SELECT waits_for, id, created_at, last_error_at FROM outbox
        WHERE waits_for > heads.waits_for ORDER BY waits_for, id LIMIT 1
    ) AS following
)
