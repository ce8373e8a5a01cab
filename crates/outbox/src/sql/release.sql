-- Removes some provisional rows of producer $1, and returns whether there were any. Dwell's producer is at $2, so it has
-- lost the later rows, which return to the outbox. The others stay while it is paused ($3).
WITH released AS (
    DELETE FROM outbox_provisional WHERE id = ANY(ARRAY(
        SELECT id FROM outbox_provisional
        WHERE producer_id = $1 AND next_sequence > CASE WHEN $3 THEN $2 ELSE 0 END LIMIT 8000
    ))
    RETURNING *
), lost AS (
    INSERT INTO outbox ({columns}) SELECT {columns} FROM released WHERE next_sequence > $2
    ON CONFLICT DO NOTHING RETURNING id
), no_longer_missed AS (
    DELETE FROM outbox_missed WHERE id = ANY(ARRAY(TABLE lost))
)
SELECT EXISTS (TABLE released)
