-- Creates or upgrades the outbox for `dwell outbox`. Requires PostgreSQL 14 or later.
-- If the outbox is current, this changes nothing and locks none of its tables.
DO $init$
DECLARE
    version integer := 0;
    original_lock_timeout text := current_setting('lock_timeout');
    existing record;
BEGIN
PERFORM pg_advisory_xact_lock(hashtext('dwell outbox init'), hashtext('{schema}'));
IF to_regprocedure('{schema}.outbox_version()') IS NOT NULL THEN
    version := {schema}.outbox_version();
END IF;
IF version > {version} THEN
    RAISE 'the outbox has version %, but this dwell supports only version {version}', version
        USING HINT = 'Use a newer dwell.';
END IF;
IF version = {version}
    AND EXISTS (SELECT FROM pg_constraint WHERE conrelid = to_regclass('{schema}.outbox') AND conname = 'outbox_valid')
    AND to_regprocedure('{schema}.outbox_notify()') IS NULL
    AND to_regclass('{schema}.outbox_failed') IS NOT NULL
    AND to_regclass('{schema}.outbox_missed') IS NOT NULL
    AND to_regclass('{schema}.outbox_provisional') IS NOT NULL
    AND to_regclass('{schema}.outbox_journal') IS NOT NULL
THEN
    RETURN;
END IF;

-- Inserts queue up behind a statement that waits for a lock.
PERFORM set_config('lock_timeout', '2s', true);

-- `CREATE SCHEMA IF NOT EXISTS` needs a privilege on the database even if the schema exists.
IF to_regnamespace('{schema}') IS NULL THEN
    CREATE SCHEMA {schema};
END IF;

{upgrade}
{tables}
{functions}
IF NOT EXISTS (SELECT FROM pg_constraint WHERE conrelid = '{schema}.outbox'::regclass AND conname = 'outbox_valid') THEN
    -- Existing rows that the constraint would refuse are set aside.
    FOR existing IN
        SELECT id, {problem} AS problem FROM {schema}.outbox
        WHERE {problem} IS NOT NULL
    LOOP
        IF EXISTS (SELECT FROM {schema}.outbox_journal WHERE existing.id = ANY(row_ids)) THEN
            RAISE 'row % is invalid, but belongs to an unfinished batch', existing.id
                USING HINT = 'Let the previous relay finish the batch first.';
        END IF;
        INSERT INTO {schema}.outbox_failed ({columns}, error)
        SELECT {columns}, existing.problem FROM {schema}.outbox WHERE id = existing.id;
        DELETE FROM {schema}.outbox WHERE id = existing.id;
    END LOOP;
    ALTER TABLE {schema}.outbox ADD CONSTRAINT outbox_valid CHECK ({schema}.outbox_refuse({problem}) IS NULL);
END IF;

PERFORM set_config('lock_timeout', original_lock_timeout, true);
END $init$;
