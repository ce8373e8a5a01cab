-- Removes the applied rows $1, and the missed rows $2 with their outcomes $3, of which $4 await no publish. Returns
-- whether a publish that committed late has returned missed rows to the outbox.
WITH applied AS (
    DELETE FROM outbox WHERE id = ANY($1) RETURNING id, created_at, action, queue, message_id
), missed AS (
    DELETE FROM outbox WHERE id = ANY($2)
    RETURNING id, created_at, action, queue, message_id, delay, due_at, calendar, time_zone, working_time, working_days,
        $3[array_position($2, id)]
), keep_missed AS (
    INSERT INTO outbox_missed (
        id, created_at, action, queue, message_id, delay, due_at, calendar, time_zone, working_time, working_days,
        outcome, awaits_publish
    )
    SELECT *, id <> ALL($4) FROM missed
), awaiting AS (
    -- A missed row is repeated after a publish that was inserted before it, unless that would also affect a later one,
    -- or undo a later reschedule.
    SELECT earlier.ctid AS location,
        bool_and(applied.id < earlier.id AND applied.created_at <= earlier.created_at) AS repeats
    FROM applied, LATERAL (
        SELECT ctid, id, created_at FROM outbox_missed
        WHERE awaits_publish AND message_id = applied.message_id AND queue = coalesce(applied.queue, queue)
            AND (applied.action = 'publish' OR action = 'reschedule' AND id < applied.id)
        OFFSET 0 -- Forces one index lookup per row.
    ) AS earlier
    WHERE applied.action <> 'recall' AND EXISTS (SELECT FROM outbox_missed WHERE awaits_publish)
    GROUP BY earlier.ctid
), superseded AS (
    UPDATE outbox_missed SET awaits_publish = false WHERE ctid = ANY(ARRAY(SELECT location FROM awaiting WHERE NOT repeats))
), repeated AS (
    DELETE FROM outbox_missed WHERE ctid = ANY(ARRAY(SELECT location FROM awaiting WHERE repeats))
    RETURNING id, created_at, action, queue, message_id, delay, due_at, calendar, time_zone, working_time, working_days
), requeue AS (
    INSERT INTO outbox (
        id, created_at, action, queue, message_id, delay, due_at, calendar, time_zone, working_time, working_days
    )
    TABLE repeated ON CONFLICT DO NOTHING
)
SELECT EXISTS (TABLE repeated)
