-- PostgreSQL ends the session of a frozen or unreachable relay, which releases its lock.
SET idle_session_timeout = '15s';
SET tcp_user_timeout = '15s';
SET default_transaction_isolation = 'read committed';
-- A batch must be on disk before it is sent.
SELECT set_config('synchronous_commit', 'on', false) WHERE current_setting('synchronous_commit') = 'off';
-- Statistics usually describe an empty outbox, and the plans for that would read a whole backlog for each batch.
SET enable_seqscan = off;
SET enable_bitmapscan = off;
SET enable_sort = off;
SET jit = off;
LISTEN dwell_outbox;
