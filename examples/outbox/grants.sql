-- Grants for the roles `shop` and `relay`. Run this as the role that ran `dwell outbox init`.

-- The application. ORMs read the new ID with RETURNING.
GRANT USAGE ON SCHEMA dwell TO shop;
GRANT INSERT, SELECT (id) ON dwell.outbox TO shop;

-- The relay.
GRANT USAGE ON SCHEMA dwell TO relay;
GRANT SELECT, INSERT, UPDATE, DELETE
    ON dwell.outbox, dwell.outbox_failed, dwell.outbox_journal, dwell.outbox_missed, dwell.outbox_provisional
    TO relay;
