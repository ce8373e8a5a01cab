-- Ends the batch of producer $1 at sequence number $2 and removes its rows, unless another relay already has.
WITH journal AS (
    UPDATE outbox_journal SET next_sequence = $3, row_ids = NULL
    WHERE producer_id = $1 AND next_sequence = $2 AND row_ids IS NOT NULL
        -- A batch of only invalid rows uses no sequence number, so only its rows identify it.
        AND ($3 > $2 OR row_ids = $7)
    RETURNING true
), applied AS (
    DELETE FROM outbox WHERE id = ANY($4) AND EXISTS (TABLE journal)
    RETURNING id, created_at, action, queue, message_id
), missed AS (
    DELETE FROM outbox WHERE id = ANY($5) AND EXISTS (TABLE journal)
    RETURNING id, created_at, action, queue, message_id, delay, due_at, ($6::text[])[array_position($5, id)]
), failed AS (
    DELETE FROM outbox WHERE id = ANY($7) AND EXISTS (TABLE journal)
    RETURNING *, ($8::text[])[array_position($7, id)]
), waiting AS (
    UPDATE outbox SET waits_for = ($11::text[])[array_position($10::bigint[], id)] WHERE id = ANY($10::bigint[]) AND EXISTS (TABLE journal)
), released AS (
    UPDATE outbox SET waits_for = '', follows = NULL WHERE follows = ANY($4 || $5 || $7) AND follows IS NOT NULL AND EXISTS (TABLE journal)
), keep_missed AS (
    INSERT INTO outbox_missed SELECT *, now(), id <> ALL($9) FROM missed
), keep_failed AS (
    INSERT INTO outbox_failed TABLE failed
), keep_provisional AS (
    INSERT INTO outbox_provisional SELECT kept.*, $1, sent.next_sequence
    FROM unnest($12::bigint[], $13::bigint[]) AS sent (id, next_sequence), LATERAL (
        SELECT * FROM outbox WHERE id = sent.id
        OFFSET 0 -- Forces one index lookup per row.
    ) AS kept
    WHERE EXISTS (TABLE journal)
    -- A missed row can be repeated.
    ON CONFLICT (id) DO UPDATE SET producer_id = $1, next_sequence = excluded.next_sequence
), awaiting AS (
    -- A missed row is repeated after a publish that was inserted before it, unless that would also affect a later one,
    -- or undo a later reschedule.
    SELECT earlier.ctid AS location, bool_and(applied.id < earlier.id AND applied.created_at <= earlier.created_at) AS repeats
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
    RETURNING id, created_at, action, queue, message_id, delay, due_at
), requeue AS (
    INSERT INTO outbox TABLE repeated ON CONFLICT DO NOTHING
)
SELECT EXISTS (TABLE repeated) FROM journal
