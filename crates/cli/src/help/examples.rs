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
    let mut examples = EXAMPLES.to_vec();
    examples.retain(|example| example.1.split(' ').take(depth).eq(path.split(' ')));
    if command.has_subcommands() {
        examples.dedup_by(|a, b| a.1.split(' ').nth(depth) == b.1.split(' ').nth(depth));
        examples.truncate(OVERVIEW_MAX);
    }
    examples
}

/// All examples, grouped by command. The most common commands come first, because a parent command's help text shows
/// only the first few examples.
pub const EXAMPLES: &[Example] = &[
    ("Start a local three-node cluster", "dwell dev"),
    ("Explore the web console with sample data", "dwell dev --demo"),
    ("Start a single node with TLS and authentication", "dwell dev --nodes 1 --tls --users"),
    ("Create a queue", "dwell queue declare orders"),
    (
        "Retry with exponential backoff",
        "dwell queue declare emails --backoff exponential --backoff-base 1s --backoff-cap 5m",
    ),
    (
        "Dead-letter messages after five attempts",
        "dwell queue declare payments --attempts-max 5 --dead-letter-routing-key failed",
    ),
    ("Change a declared setting", "dwell queue declare orders --attempts-max 5 --version 1"),
    ("Limit the delivery rate and concurrency", "dwell queue declare sms --rate-limit 100/s --concurrency-max 20"),
    ("List all queues", "dwell queue list"),
    ("List queues whose names start with 'order', as JSON", "dwell queue list order --output json"),
    ("List the queues that need attention", "dwell queue list --unhealthy"),
    ("Show a queue's settings and statistics", "dwell queue describe orders"),
    ("Find the workers that hold a queue's messages", "dwell queue consumers orders"),
    ("Find out when a backlog began", "dwell queue samples orders"),
    ("Pause delivery", "dwell queue pause orders"),
    ("Resume delivery", "dwell queue resume orders"),
    ("Limit each group, and serve groups in turn", "dwell queue update sms --group-rate-limit 10/5m --round-robin"),
    ("Remove a rate limit", "dwell queue update sms --rate-limit none"),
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
    ("Cancel a message by its message ID", "dwell recall orders --message-id order-42"),
    ("Cancel a message by its handle", "dwell recall default/orders/7"),
    ("Count the messages that a filter would cancel", "dwell recall orders --header customer=17 --dry-run"),
    ("Cancel one customer's messages in all queues", "dwell recall --all-queues --header customer=17"),
    ("Receive up to 10 messages, waiting up to 5 seconds", "dwell receive orders --messages-max 10 --wait 5s"),
    ("Receive a message and retry it in one minute", "dwell receive orders --nack=1m"),
    ("Postpone a message without using an attempt", "dwell receive orders --snooze 10m"),
    ("Deliver a message one hour from now", "dwell reschedule orders --message-id order-42 --delay 1h"),
    ("Deliver all scheduled messages now", "dwell reschedule orders --state scheduled --delay 0"),
    ("Expire two messages by sequence number", "dwell expire orders 7 8"),
    ("Retry a failed message", "dwell retry orders --message-id order-42"),
    ("Retry all failed messages", "dwell retry orders --all"),
    ("Return all dead letters to their original queues", "dwell redrive failed --all"),
    ("Return one dead letter", "dwell redrive failed --message-id order-42"),
    ("Move matching dead letters to another queue", "dwell redrive failed --header customer=17 --to-queue review"),
    ("Move dead letters that could not be routed", "dwell redrive payments --state retained --to-queue review"),
    ("Show a message by sequence number", "dwell get orders 7"),
    ("Show what happened to the messages with an ID", "dwell get orders --message-id order-42"),
    ("Find out why a job failed", "dwell attempts orders --message-id order-42"),
    ("List the most common errors in a dead-letter queue", "dwell errors orders.dead"),
    ("List the errors of all jobs that await a retry", "dwell errors --retrying"),
    ("Search all queues for an ID", "dwell get --message-id order-42"),
    ("List scheduled messages with their bodies", "dwell browse orders --state scheduled --with-bodies"),
    ("Find one customer's messages in all queues", "dwell search --header customer=17"),
    ("Find messages by the start of their ID", "dwell search orders --message-id-prefix order-4"),
    ("Count the messages due within 5 minutes and within 1 hour", "dwell forecast orders --within 5m,1h"),
    ("Show the next 24 hours for all queues", "dwell timeline"),
    ("Show the next 30 days for one queue", "dwell timeline orders --span 30d"),
    ("Show today and tomorrow in another time zone", "dwell timeline --unit day --time-zone Asia/Kathmandu"),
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
    ("Route order events to a queue", "dwell binding add events orders --routing-key 'order.*'"),
    ("Route all events to another exchange", "dwell binding add events --to-exchange audit --routing-key '#'"),
    ("List the bindings of an exchange", "dwell binding list events"),
    ("Stop routing order events to a queue", "dwell binding remove events orders --routing-key 'order.*'"),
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
    ("Show the active time zone database", "dwell time-zones show"),
    ("Load this machine's time zone database", "dwell time-zones load /usr/share/zoneinfo"),
    ("Compile and load a source file", "dwell time-zones load tzdata.zi"),
    ("Create a namespace with a quota", "dwell namespace create shop --replicas 3 --messages-max 1000000"),
    ("List all namespaces", "dwell namespace list"),
    ("Show a namespace's usage and quotas", "dwell namespace describe shop"),
    ("Change a quota", "dwell namespace update shop --queues-max 500"),
    ("Restore a namespace under a new name", "dwell namespace restore shop-copy --backup ./backup --from shop"),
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
    ("Create a backup and keep the latest seven", "dwell pod backup --directory /backups --keep 7"),
    ("Test the cluster through its Service", "dwell pod test --server dwell:7600"),
    ("Show the status of all nodes", "dwell status"),
    ("Show the status of all nodes", "dwell cluster status"),
    ("Show the replicas of one namespace", "dwell cluster status --namespace shop"),
    (
        "Add a node that was started with --join",
        "dwell cluster add 4 --peer-address dwell-4:7601 --client-address dwell-4:7600",
    ),
    ("Move replicas off node 4", "dwell cluster drain 4"),
    ("Cancel the drain", "dwell cluster drain 4 --cancel"),
    ("Show replica moves in progress", "dwell cluster moves"),
    ("Remove node 4", "dwell cluster remove 4"),
    ("Make node 2 the leader", "dwell cluster transfer-leader 2"),
    ("Take a snapshot on every node", "dwell cluster snapshot"),
    ("Check that all replicas have the same state", "dwell cluster digest"),
    ("Check node 2 for corruption", "dwell cluster scrub 2"),
    ("Show cluster time and each node's clock offset", "dwell cluster time"),
    ("Reset cluster time to match the node clocks", "dwell cluster time set --to agreed"),
    ("Let 30 days pass on a test server", "dwell cluster time advance 30d"),
    ("Inspect a stopped node without changing it", "dwell cluster salvage --config dwell.toml"),
    ("Rebuild the cluster from this node", "dwell cluster salvage --config dwell.toml --accept-loss"),
    ("Create a user who can publish to and consume from one queue", "dwell user add shop --write orders --read orders"),
    ("Create an administrator", "dwell user add ada --administrator --new-password-file password.txt"),
    ("List all users", "dwell user list"),
    ("Change a password interactively", "dwell user set-password ada"),
    ("Allow only tokens and client certificates", "dwell user set-auth-methods shop token certificate"),
    ("Remove a user", "dwell user remove ada"),
    (
        "Grant full access to a namespace",
        "dwell permission set ada --namespace shop --configure '.*' --write '.*' --read '.*' --recall '.*'",
    ),
    ("List the permissions of all users", "dwell permission list"),
    ("Revoke access to a namespace", "dwell permission clear ada --namespace shop"),
    ("See who is logged in to the console", "dwell session list"),
    ("End one session", "dwell session end 5f0c1d7be2a94c6e8b3a90d1f47e6c25"),
    ("Log a user out of every browser", "dwell session end-all ada"),
    ("Preview an import", "dwell import rabbitmq --definitions definitions.json --dry-run"),
    ("Import the definitions", "dwell import rabbitmq --definitions definitions.json"),
    (
        "Move the messages",
        "dwell import rabbitmq --definitions definitions.json --drain amqp://guest:guest@localhost:5672",
    ),
    ("Back up the whole cluster", "dwell backup create --to ./backup"),
    (
        "Create a signed backup of one namespace",
        "dwell backup create --to ./shop-backup --namespace shop --key-file backup.key",
    ),
    ("Check a backup for corruption", "dwell backup verify ./backup"),
    ("Prepare a node of a new cluster from a backup", "dwell backup restore ./backup --config dwell.toml"),
    ("Measure maximum throughput for 30 seconds", "dwell bench --duration 30s"),
    ("Measure how late delayed messages arrive", "dwell bench --rate 1000 --duration 30s --delay 5s"),
    ("Print the version as JSON", "dwell version --output json"),
    ("Install completion for Bash", "dwell completion bash > ~/.local/share/bash-completion/completions/dwell"),
    ("Enable completion in the current fish session", "dwell completion fish | source"),
    ("Install the manual pages for this user", "dwell man ~/.local/share/man/man1"),
    ("Start a test server at a fixed time", "dwell test-server --start-at 2030-01-01T00:00:00Z"),
];
