-- Marks the failed rows that precede one of the `later` rows for the same message, and returns the number of the latter.
-- A publish to an exchange has no queue, and can reach any.
WITH later AS (
    {later}
), found AS (
    SELECT earlier.ctid AS location, (array_agg(later.action ORDER BY later.action = 'recall' DESC))[1] AS action
    FROM later, LATERAL (
        SELECT ctid FROM outbox_failed
        WHERE message_id <> '' AND left(message_id, 255) = later.message_id
            AND (
                (queue = later.queue) IS NOT FALSE
                -- A held message can be rescheduled in its holding queue or in its destination.
                OR action = 'reschedule' AND later.action = 'reschedule'
                    AND (queue LIKE '%@delayed' OR later.queue LIKE '%@delayed')
            )
            AND id < later.id AND overtaken_by IS DISTINCT FROM 'recall'
            -- Two plain publishes are two messages, in either order.
            AND NOT (action = 'publish' AND later.action = 'publish' AND coalesce(on_conflict, later.on_conflict) IS NULL)
        OFFSET 0 -- Forces one index lookup per row.
    ) AS earlier
    WHERE EXISTS (SELECT FROM outbox_failed WHERE message_id <> '')
    GROUP BY earlier.ctid
), marked AS (
    UPDATE outbox_failed
    SET overtaken_by = (SELECT jsonb_object_agg(location, action) FROM found) ->> ctid::text
    WHERE ctid = ANY(ARRAY(SELECT location FROM found))
)
SELECT count(*) FROM later
