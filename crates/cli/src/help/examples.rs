//! Usage examples for the help text and the command-line reference.

use clap::Command;

/// A description and a shell command line.
type Example = (&'static str, &'static str);

/// The maximum number of examples for a command that has subcommands.
const OVERVIEW_MAX: usize = 5;

/// Returns the examples for the command at `path`, such as `dwell queue declare`.
///
/// A command that has subcommands gets an overview with one example per subcommand.
pub fn select(command: &Command, path: &str) -> Vec<Example> {
    let depth = path.split(' ').count();
    if depth == 1 {
        return OVERVIEW.to_vec();
    }

    let mut examples = EXAMPLES.to_vec();
    examples.retain(|example| example.1.split(' ').take(depth).eq(path.split(' ')));
    if command.has_subcommands() {
        examples.dedup_by(|a, b| a.1.split(' ').nth(depth) == b.1.split(' ').nth(depth));
        examples.truncate(OVERVIEW_MAX);
    }
    examples
}

/// The examples of `dwell --help`.
pub const OVERVIEW: &[Example] = &[
    (
        "Deliver a message in 30 minutes",
        "dwell publish orders --body 'check payment' --delay 30m --id order-42 --header customer=17",
    ),
    ("Cancel a customer's messages", "dwell recall --all-queues --header customer=17"),
    ("See why a job failed", "dwell get orders --id order-42"),
    ("Run it again", "dwell retry orders --id order-42"),
    ("See what is due today and tomorrow", "dwell timeline --unit day"),
];

/// The examples of the subcommands, grouped by command. The most common commands come first, because a parent
/// command's help text shows only the first few examples.
pub const EXAMPLES: &[Example] = &[
    ("Start a local three-node cluster", "dwell dev"),
    ("Explore the web console with sample data", "dwell dev --demo"),
    ("Start a single node with TLS and authentication", "dwell dev --nodes 1 --tls --users"),
    ("Show what a file would change", "dwell apply shop.yaml --prune --dry-run"),
    ("Apply a file, and delete what has been removed from it", "dwell apply shop.yaml --prune"),
    ("Create a queue", "dwell queue declare orders"),
    (
        "Retry with exponential backoff",
        "dwell queue declare emails --backoff exponential --backoff-base 1s --backoff-cap 5m",
    ),
    (
        "After five attempts, keep a failed job in another queue",
        "dwell queue declare payments --attempts-max 5 --dead-letter-queue failed",
    ),
    ("Change a declared setting", "dwell queue declare orders --attempts-max 5 --version 1"),
    ("Limit the delivery rate and concurrency", "dwell queue declare sms --rate-limit 100/s --concurrency-max 20"),
    ("Post each due message to a URL", "dwell queue declare hooks --push-url https://example.com/hooks"),
    ("List all queues", "dwell queue list"),
    ("List queues whose names start with 'order', as JSON", "dwell queue list order --output json"),
    ("List the queues that need attention", "dwell queue list --unhealthy"),
    ("Show a queue's settings and statistics", "dwell queue describe orders"),
    ("Find the workers that hold a queue's messages", "dwell queue consumers orders"),
    ("Find out when a backlog began", "dwell queue samples orders"),
    ("Pause delivery", "dwell queue pause orders"),
    ("Pause delivery until a time", "dwell queue pause orders --until 2030-01-07T09:00+01:00"),
    ("Resume delivery", "dwell queue resume orders"),
    ("Limit each group, and serve groups in turn", "dwell queue update sms --group-rate-limit 10/5m --round-robin"),
    ("Remove a rate limit", "dwell queue update sms --rate-limit none"),
    ("Start signing push requests with a new secret", "dwell queue update hooks --push-rotate-secret"),
    ("Keep more history", "dwell queue update orders --history-retention 30d --history-bytes-max 100MB"),
    ("Count the messages that a purge would remove", "dwell queue purge orders --dry-run"),
    ("Remove all ready and scheduled messages", "dwell queue purge orders"),
    ("Delete a queue only if it is empty", "dwell queue delete orders --if-empty"),
    (
        "Deliver a message in 30 minutes",
        "dwell publish orders --body 'check payment' --delay 30m --message-id order-42",
    ),
    ("Deliver a message at a specific time", "dwell publish orders --file order.json --due-at 2030-01-01T12:00:00Z"),
    ("Deliver a message at a local time", "dwell publish orders --body 42 --due-at '2030-01-01 09:00 Europe/Berlin'"),
    (
        "Debounce: deliver 5 seconds after the last publish, but within a minute of the first",
        "dwell publish orders --body 42 --message-id sync --on-conflict replace --delay 5s --max-wait 1m",
    ),
    ("Publish through an exchange", "dwell publish --exchange events --routing-key order.created --body 42"),
    ("Publish each line of a file as a message", "dwell publish orders < orders.jsonl"),
    ("Print and acknowledge messages until interrupted", "dwell consume orders"),
    ("Consume 10 messages as JSON", "dwell consume orders --count 10 --output json"),
    ("Take the messages that are ready, then exit", "dwell consume orders --wait 0"),
    ("Fail one message, and retry it in a minute", "dwell consume orders --count 1 --nack=1m"),
    ("Postpone one message without using an attempt", "dwell consume orders --count 1 --snooze 10m"),
    ("Cancel a message by its message ID", "dwell recall orders --message-id order-42"),
    ("Cancel a message by its handle", "dwell recall default/orders/7"),
    ("Count the messages that a filter would cancel", "dwell recall orders --header customer=17 --dry-run"),
    ("Cancel one customer's messages in all queues", "dwell recall --all-queues --header customer=17"),
    ("Remove a job together with its errors", "dwell recall orders --message-id order-42 --forget-history"),
    ("Cancel a message that a delayed exchange holds", "dwell recall later@delayed --message-id order-42"),
    ("Deliver a message one hour from now", "dwell reschedule orders --message-id order-42 --delay 1h"),
    ("Deliver all scheduled messages now", "dwell reschedule orders --state scheduled --delay 0"),
    ("Expire two messages by sequence number", "dwell expire orders 7 8"),
    ("Run a failed job again", "dwell retry orders --message-id order-42"),
    ("Retry all failed jobs that a queue keeps", "dwell retry orders --all"),
    ("Return the jobs in a dead-letter queue to their own queues", "dwell retry failed --all"),
    ("Count the jobs that would be retried", "dwell retry failed --header customer=17 --dry-run"),
    ("Retry one customer's failed jobs, wherever they are", "dwell retry --all-queues --header customer=17"),
    ("Move one customer's messages to another queue", "dwell move orders --header customer=17 --to-queue review"),
    ("Move dead letters that could not be routed", "dwell move payments --state retained --to-queue review"),
    ("Find out what happened to a job, and why it failed", "dwell get orders --message-id order-42"),
    ("Look for an ID in all queues", "dwell get --message-id order-42"),
    ("Show a message by its handle", "dwell get default/orders/7"),
    ("List the most common errors in all queues", "dwell errors"),
    ("List the errors of the jobs that await a retry", "dwell errors orders --retrying"),
    ("Find one customer's messages in all queues", "dwell list --header customer=17"),
    ("List a queue's scheduled messages with their bodies", "dwell list orders --state scheduled --with-bodies"),
    ("List the failed jobs that a queue keeps", "dwell list orders --state failed"),
    ("Count the messages whose ID has a prefix", "dwell list orders --message-id-prefix order-4 --total"),
    ("List the last jobs that succeeded", "dwell list orders --state acknowledged"),
    ("Show the next 24 hours for all queues", "dwell timeline"),
    ("Show the next 30 days for one queue", "dwell timeline orders --span 30d"),
    ("Show today and tomorrow in another time zone", "dwell timeline --unit day --time-zone Asia/Kathmandu"),
    ("Count the messages due within 5 minutes and within 1 hour", "dwell timeline orders --within 5m,1h"),
    (
        "Dead-letter the messages of all wait queues after 30 seconds",
        "dwell policy set retry '^wait' --message-ttl 30s --dead-letter-exchange work",
    ),
    ("Cap the length of every queue", "dwell policy set cap '.*' --operator --messages-max 1000000"),
    ("List all policies", "dwell policy list"),
    ("Delete a policy", "dwell policy delete retry"),
    ("Make new durable AMQP queues quorum queues", "dwell policy default-queue-type quorum"),
    ("Create a topic exchange", "dwell exchange declare events --kind topic"),
    ("Partition messages by a header", "dwell exchange declare shards --kind consistent-hash --hash-header customer"),
    ("List all exchanges", "dwell exchange list"),
    ("Delete an exchange only if it has no bindings", "dwell exchange delete events --if-unused"),
    ("Route order events to a queue", "dwell exchange bind events orders --routing-key 'order.*'"),
    ("Route all events to another exchange", "dwell exchange bind events --to-exchange audit --routing-key '#'"),
    ("List the bindings of an exchange", "dwell exchange bindings events"),
    ("Stop routing order events to a queue", "dwell exchange unbind events orders --routing-key 'order.*'"),
    (
        "Publish at 09:00 Vienna time every weekday",
        "dwell schedule declare report --queue jobs --cron '0 9 * * MON-FRI' --time-zone Europe/Vienna",
    ),
    ("Publish every 5 minutes", "dwell schedule declare sync --queue jobs --every 5m --body sync"),
    ("Publish monthly, 12 times", "dwell schedule declare invoice --queue jobs --every 1month --firings-max 12"),
    ("Check a cron expression", "dwell schedule preview --cron '30 2 * * *' --time-zone America/New_York"),
    ("List all schedules", "dwell schedule list"),
    ("Show a schedule and its next 10 due times", "dwell schedule describe report --next-max 10"),
    ("Fire a schedule now", "dwell schedule trigger report"),
    ("Pause a schedule", "dwell schedule pause report"),
    ("Resume a paused schedule", "dwell schedule resume report"),
    ("Delete a schedule", "dwell schedule delete report"),
    ("Show the active time zone database", "dwell schedule time-zones show"),
    ("Load this machine's time zone database", "dwell schedule time-zones load /usr/share/zoneinfo"),
    ("Compile and load a source file", "dwell schedule time-zones load tzdata.zi"),
    ("Define office hours", "dwell calendar declare office --time-zone Europe/Berlin --weekly mon-fri=09:00-17:00"),
    ("Keep the nights quiet", "dwell calendar declare daytime --weekly mon-sun=08:00-21:00"),
    (
        "Add a break and a half day",
        "dwell calendar declare office --time-zone Europe/Berlin --weekly mon-fri=09:00-17:00 \
         --closed '2027-12-27..2027-12-30 Winter break' --date 2027-12-31=09:00-12:00 --version 2",
    ),
    ("See which dates a holiday file has", "dwell calendar import holidays.ics --dry-run"),
    (
        "Import only the public holidays",
        "dwell calendar import holidays.ics --calendar office --include 'DESCRIPTION=^Public holiday'",
    ),
    (
        "Import Chinese holidays with their make-up working days",
        "dwell calendar import china.ics --calendar shanghai --working-day 补班 --working-hours 09:00-18:00",
    ),
    ("See when three working days are over", "dwell calendar preview office --working-days 3"),
    ("See the openings for a recipient in Tokyo", "dwell calendar preview daytime --time-zone Asia/Tokyo"),
    ("Try hours without creating a calendar", "dwell calendar preview --weekly mon-fri=09:00-17:00 --working-time 12h"),
    ("List all calendars", "dwell calendar list"),
    ("Show a calendar's dates, and what uses it", "dwell calendar describe office"),
    ("Delete a calendar", "dwell calendar delete office"),
    ("Create a namespace with a quota", "dwell namespace create shop --replicas 3 --messages-max 1000000"),
    ("List all namespaces", "dwell namespace list"),
    ("Show a namespace's usage and quotas", "dwell namespace describe shop"),
    ("Start deliveries in a restored namespace", "dwell namespace resume shop"),
    ("Change a quota", "dwell namespace update shop --queues-max 500"),
    ("Restore a namespace under a new name", "dwell namespace restore shop-copy --from ./backup --source shop"),
    ("Print a namespace's objects as a file for `dwell apply`", "dwell namespace export shop"),
    ("Delete a namespace and everything in it", "dwell namespace delete shop"),
    ("Run a single node", "dwell server"),
    ("Run a node with a configuration file", "dwell server --config dwell.toml"),
    ("Validate a configuration file", "dwell server --config dwell.toml --check-config"),
    ("Accept local AMQP connections for a remote cluster", "dwell amqp --server dwell-1:7600 --tls-ca ca.pem"),
    (
        "Run the first of three pods",
        "dwell pod run --pod-name dwell-0 --bootstrap-nodes 3 --host 'dwell-{ordinal}.dwell-peers'",
    ),
    ("Wait until this pod can stop", "dwell pod stop --pod-name dwell-2 --host 'dwell-{ordinal}.dwell-peers'"),
    ("Remove members beyond three pods", "dwell pod prune --replicas 3 --host 'dwell-{ordinal}.dwell-peers'"),
    (
        "Validate a release and create its password",
        "dwell pod prepare --config dwell.toml --stateful-set dwell --replicas 3 --bootstrap-nodes 3 \
         --password-secret dwell-admin",
    ),
    ("Test the cluster through its Service", "dwell pod test --server dwell:7600"),
    ("Show the status of all nodes", "dwell status"),
    ("Show the replicas of one namespace", "dwell status --namespace shop"),
    ("Start deliveries after a restore", "dwell cluster resume"),
    (
        "Add a node that was started with --join",
        "dwell cluster add 4 --peer-address dwell-4:7601 --client-address dwell-4:7600",
    ),
    ("Move replicas off node 4", "dwell cluster drain 4"),
    ("Cancel the drain", "dwell cluster drain 4 --cancel"),
    ("Show replica moves in progress", "dwell cluster moves"),
    ("Remove node 4", "dwell cluster remove 4"),
    ("Make node 2 the leader", "dwell cluster transfer-leader 2"),
    ("Find out which clients are connected", "dwell cluster connections"),
    ("Show how far each outbox relay and import has come", "dwell cluster producer list"),
    ("Delete a producer that another user left behind", "dwell cluster producer delete orders-import --owner ada"),
    ("Take a snapshot on every node", "dwell cluster snapshot"),
    ("Check that all replicas have the same state", "dwell cluster digest"),
    ("Remove recalled messages from every disk", "dwell cluster erase"),
    ("Check node 2 for corruption", "dwell cluster scrub 2"),
    ("Show cluster time and each node's clock offset", "dwell cluster time"),
    ("Reset cluster time to match the node clocks", "dwell cluster time set --to agreed"),
    ("Let 30 days pass on a test server", "dwell cluster time advance 30d"),
    ("Let a day pass while a worker keeps up", "dwell cluster time advance 1d --wait-for emails"),
    ("Inspect a stopped node without changing it", "dwell cluster salvage --config dwell.toml"),
    ("Rebuild the cluster from this node", "dwell cluster salvage --config dwell.toml --accept-loss"),
    (
        "Create a user who can publish, reschedule and recall, such as an outbox relay",
        "dwell user add outbox --write orders --recall orders",
    ),
    ("Create a user who can consume from one queue", "dwell user add worker --read orders"),
    ("Create an administrator", "dwell user add ada --administrator --new-password-file password.txt"),
    ("List all users with their permissions", "dwell user list"),
    ("Change a password interactively", "dwell user set-password ada"),
    ("Allow only tokens and client certificates", "dwell user set-auth-methods shop token certificate"),
    ("Remove a user", "dwell user remove ada"),
    (
        "Grant full access to a namespace",
        "dwell user set-permissions ada --namespace shop --configure '.*' --write '.*' --read '.*' --recall '.*'",
    ),
    ("Revoke access to a namespace", "dwell user clear-permissions ada --namespace shop"),
    ("See who is logged in to the console", "dwell user session list"),
    ("End one session", "dwell user session end 5f0c1d7be2a94c6e8b3a90d1f47e6c25"),
    ("Log a user out of every browser", "dwell user session end-all ada"),
    ("Print all pending messages", "dwell export orders"),
    ("Print one tenant's failed messages", "dwell export orders --state failed --header tenant=acme"),
    ("Start or continue an import from standard input", "dwell import messages orders"),
    ("Import other input into the same queue", "dwell import messages orders --name march"),
    ("Preview an import", "dwell import rabbitmq --definitions definitions.json --dry-run"),
    ("Import the definitions", "dwell import rabbitmq --definitions definitions.json"),
    (
        "Move the messages",
        "dwell import rabbitmq --definitions definitions.json --drain amqp://guest:guest@localhost:5672",
    ),
    ("Back up the whole cluster", "dwell backup create --to s3://bucket/dwell --key-file repository.key"),
    (
        "Create an encrypted backup of one namespace",
        "dwell backup create --to ./shop-backup --namespace shop --key-file backup.key",
    ),
    ("Show what can be restored", "dwell backup list s3://bucket/dwell --key-file repository.key"),
    ("Keep the latest seven backups", "dwell backup prune s3://bucket/dwell --keep 7 --key-file repository.key"),
    ("Check a backup for corruption", "dwell backup verify ./backup"),
    ("Prepare a node of a new cluster from a backup", "dwell backup restore ./backup --config dwell.toml"),
    ("Relay the outbox", "dwell outbox --database-url postgres://relay@localhost/shop"),
    ("Create the outbox", "dwell outbox init --apply --database-url postgres://owner@localhost/shop"),
    ("Retry the failed rows", "dwell outbox retry --database-url postgres://relay@localhost/shop"),
    ("Save the SQL as a migration", "dwell outbox init > outbox.sql"),
    ("Retire an outbox whose database is gone", "dwell outbox delete shop.dwell-1a2b3c4d"),
    ("Measure maximum throughput for 30 seconds", "dwell bench --duration 30s"),
    ("Measure how late delayed messages arrive", "dwell bench --rate 1000 --duration 30s --delay 5s"),
    ("Print the version as JSON", "dwell version --output json"),
    ("Install completion for Bash", "dwell completion bash > ~/.local/share/bash-completion/completions/dwell"),
    ("Enable completion in the current fish session", "dwell completion fish | source"),
    ("Install the manual pages for this user", "dwell man ~/.local/share/man/man1"),
    ("Start a test server at a fixed time", "dwell test-server --start-at 2030-01-01T00:00:00Z"),
];
