-- Returns failed rows to the outbox with their IDs and times, and deletes those whose message was recalled later. A
-- publish to an exchange stays, because the recall may not have covered all of its destinations.
WITH recalled AS (
    DELETE FROM outbox_failed WHERE overtaken_by = 'recall' AND queue IS NOT NULL RETURNING id
), candidates AS (
    SELECT DISTINCT ON (id) ctid AS location, * FROM outbox_failed
    WHERE overtaken_by IS NULL AND {problem} IS NULL
    ORDER BY id, failed_at
), requeued AS (
    INSERT INTO outbox ({columns}) SELECT {columns} FROM candidates ON CONFLICT DO NOTHING RETURNING id
), removed AS (
    DELETE FROM outbox_failed WHERE ctid = ANY(ARRAY(SELECT location FROM candidates WHERE (id IN (TABLE requeued)) IS TRUE))
    RETURNING id
)
SELECT (SELECT count(*) FROM removed) AS retried, (SELECT count(*) FROM recalled) AS recalled,
    (SELECT count(*) FROM outbox_failed) AS total
