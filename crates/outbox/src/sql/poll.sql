-- Returns the first $4 rows that do not wait, the age of the first in seconds, and the next values for $1 to $3.
-- $3 has the blocks of 256 IDs that can have such a row in the snapshot $2, which the server started at $1 has taken.
WITH server AS (
    -- After a crash, transaction IDs can be used again. Only the statistics show a crash that the postmaster survives,
    -- and before version 15, they are too slow to read.
    SELECT concat_ws(' ', date_part('epoch', pg_postmaster_start_time()), CASE
        WHEN current_setting('server_version_num')::integer >= 150000
        THEN date_part('epoch', pg_stat_get_bgwriter_stat_reset_time())
    END) AS started
), committed AS (
    SELECT id FROM outbox WHERE transaction_id = ANY(ARRAY(
        SELECT running::text::bigint FROM pg_snapshot_xip($2::pg_snapshot) AS running
        WHERE pg_visible_in_snapshot(running, pg_current_snapshot())
    ))
    UNION ALL
    SELECT id FROM outbox
    WHERE transaction_id >= (SELECT pg_snapshot_xmax($2::pg_snapshot)::text::bigint)
        AND transaction_id < (SELECT pg_snapshot_xmax(pg_current_snapshot())::text::bigint)
), frontier AS MATERIALIZED (
    SELECT CASE
        WHEN $1 = (TABLE server)
            AND pg_snapshot_xmax($2::pg_snapshot) <= pg_snapshot_xmax(pg_current_snapshot())
        THEN $3::int8multirange + coalesce((
            SELECT range_agg(int8range(block, block + 1)) FROM (SELECT DISTINCT id >> 8 FROM committed) AS new (block)
        ), '{}')
        ELSE int8multirange(int8range(-(1::bigint << 55), 1::bigint << 55))
    END AS blocks
), ready AS MATERIALIZED (
    SELECT ARRAY(
        SELECT id FROM unnest((SELECT blocks FROM frontier)) WITH ORDINALITY AS spans (span, place), LATERAL (
            -- With `= ''`, PostgreSQL could choose the primary key for the order, and step over all waiting rows.
            SELECT id FROM outbox
            WHERE waits_for = ANY('{""}') AND id BETWEEN lower(span) << 8 AND ((upper(span) - 1) << 8) + 255
            ORDER BY waits_for, id LIMIT $4
        ) AS found
        ORDER BY place, id LIMIT $4
    ) AS ids
)
SELECT ids,
    (SELECT date_part('epoch', clock_timestamp() - created_at) FROM outbox WHERE id = ids[1]) AS age,
    (TABLE server) AS server,
    pg_current_snapshot()::text AS snapshot,
    CASE WHEN ids = '{}' THEN '{}' ELSE blocks * int8multirange(int8range(ids[1] >> 8, NULL)) END::text AS blocks
FROM frontier, ready
