-- Starts a transaction. All settings end with it, because the next user of a pooled connection may be the application.
BEGIN ISOLATION LEVEL READ COMMITTED;
SET LOCAL search_path = {schema}, pg_temp;
-- The locks of a frozen or unreachable relay must not last.
SET LOCAL idle_in_transaction_session_timeout = '10s';
-- Statistics usually describe an empty outbox, and the plans for that would read a whole backlog for each batch.
SET LOCAL enable_seqscan = off;
SET LOCAL enable_bitmapscan = off;
SET LOCAL enable_sort = off;
SET LOCAL jit = off;
-- A batch must be on disk before it is sent.
SELECT set_config('synchronous_commit', 'on', true) WHERE current_setting('synchronous_commit') = 'off';
