//! The CLI's options for jobs: replacing by ID, rate and concurrency limits, history, retries and recall outcomes.

use dwell_client::ExchangeSettings;
use dwell_test_support::environment::TestCluster;
use futures::StreamExt as _;
use serde_json::json;

use crate::command_line::Shell;

async fn start(settings: &str) -> (TestCluster, Shell) {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let shell = Shell { servers: cluster.client_addresses() };
    shell.run_ok(format!("queue declare jobs {settings}").trim_end()).await;
    (cluster, shell)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn publish_reports_the_due_time_and_the_conflict_outcome() {
    let (cluster, shell) = start("--default-delay 1h").await;
    let publish = "publish jobs --body x --message-id a";
    let due = shell.query(publish).await[0]["due_at_ms"].clone();
    let stored = cluster.client().messages_by_id("jobs", "a").next().await.unwrap().unwrap();
    assert_eq!(due, stored.due_at_ms);
    for (action, outcome) in [("keep", "kept"), ("replace-body", "replaced")] {
        let published = shell.query(&format!("{publish} --delay 2h --on-conflict {action}")).await.remove(0);
        assert_eq!((&published["conflict"]["outcome"], &published["due_at_ms"]), (&json!(outcome), &due));
    }
    let printed = shell.run_ok(&format!("{publish} --delay 2h --on-conflict replace-due-time --max-wait 1d")).await;
    assert!(printed.starts_with("rescheduled") && printed.contains(", due "), "{printed}");
    let printed = shell.run_ok(&format!("{publish} --on-conflict keep --count 3")).await;
    assert!(printed.contains("3 kept"), "{printed}");
    shell.run_failing(&format!("{publish} --on-conflict keep --max-wait 1d"), "--max-wait").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn get_shows_errors_snoozes_and_endings_of_a_reused_id() {
    let (_cluster, shell) = start("--attempts-max 2").await;
    shell.run_failing("get jobs --message-id a", "no record; history covers the time since").await;
    shell.run_ok("publish jobs --body old --message-id a").await;
    shell.run_ok("recall jobs --message-id a").await;
    let sequence = shell.query("publish jobs --body new --message-id a").await[0]["sequence"].clone();
    for settlement in ["--nack=1h --error smtp-550", "--snooze 1h"] {
        shell.run_ok(&format!("consume jobs --count 1 --wait 30s {settlement}")).await;
        let message = shell.query(&format!("get default/jobs/{sequence}")).await.remove(0);
        assert_eq!((&message["state"], &message["last_error"]), (&json!("scheduled"), &json!("smtp-550")));
        shell.run_ok("reschedule jobs --message-id a --delay 0").await;
    }
    shell.run_ok("consume jobs --count 1 --wait 30s").await;
    let messages = shell.query("get jobs --message-id a").await;
    let states: Vec<_> = messages.iter().map(|message| message["state"].as_str().unwrap()).collect();
    assert_eq!(states, ["recalled", "acknowledged"]);
    let finished = shell.query("list jobs --state acknowledged --limit 1").await;
    assert_eq!(finished[0]["id"], "a");
    shell.run_failing("recall jobs --message-id a", "already acknowledged").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_job_is_retried_by_id_or_in_bulk() {
    let (_cluster, shell) = start("--attempts-max 1").await;
    shell.run_ok("queue declare jobs --attempts-max 1 --failed keep --failed-retention 7d").await;
    shell.run_ok("publish jobs --body x --message-id a").await;
    shell.run_failing("retry jobs --message-id a", "no failed job").await;
    for line in ["retry jobs --message-id a", "retry jobs --all", "retry --all-queues --state failed"] {
        shell.run_ok("consume jobs --count 1 --wait 30s --nack").await;
        assert_eq!(shell.query("list jobs").await[0]["state"], "failed");
        shell.run_ok(line).await;
        assert_eq!(shell.query("list jobs").await[0]["state"], "ready", "{line}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retry_returns_dead_letters_and_says_where_they_are() {
    let (_cluster, shell) = start("").await;
    shell.run_ok("queue declare mail --dead-letter-queue jobs").await;
    shell.run_ok("publish mail --body x --id a").await;
    for selector in ["--all", "--message-id a"] {
        shell.run_ok("consume mail --count 1 --wait 30s --reject").await;
        shell.run_failing(&format!("retry mail {selector}"), &format!("`dwell retry jobs {selector}`")).await;
        shell.run_ok(&format!("retry jobs {selector}")).await;
        assert_eq!(shell.query("list mail").await[0]["state"], "ready", "{selector}");
    }
    shell.run_failing("retry jobs --all", "no failed job in queue `jobs`").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_letter_is_listed_in_all_queues_and_explained_from_either_queue() {
    let (_cluster, shell) = start("").await;
    shell.run_ok("queue declare mail --dead-letter-queue jobs").await;
    shell.run_ok("publish mail --body x --id a").await;
    shell.run_ok("publish mail --body x --id b").await;
    assert_eq!(shell.query("consume mail --count 2 --wait 30s --reject --error smtp-550").await.len(), 2);
    assert!(shell.query("consume mail --wait 0").await.is_empty());

    let (_, printed, notes) = shell.run("list --limit 1").await;
    assert!(printed.contains("default/jobs/") && notes.contains("2 messages found"), "{printed}{notes}");

    let origin = shell.query("get mail --id a").await.remove(0);
    assert_eq!(origin["other_queues"]["later"][0]["queue"], "jobs");
    let printed = shell.run_ok("get jobs --id a").await;
    assert!(printed.contains("came from") && printed.contains("default/mail/"), "{printed}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn move_takes_failed_messages_only_on_request() {
    let (_cluster, shell) = start("").await;
    shell.run_ok("queue declare review").await;
    for is_by_sequence in [true, false] {
        let published = shell.query("publish jobs --body x --id a").await;
        let selector = if is_by_sequence { published[0]["sequence"].to_string() } else { "--state failed".to_owned() };
        shell.run_ok("consume jobs --count 1 --wait 30s --reject").await;
        shell.run_failing("move jobs --all --to-queue review", "--state failed").await;
        shell.run_failing("move jobs --id a --to-queue review", "sequence number").await;
        shell.run_ok(&format!("move jobs {selector} --to-queue review")).await;
    }
    assert_eq!(shell.query("list review --state ready").await.len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dry_run_predicts_the_retries_that_fit() {
    let (_cluster, shell) = start("--messages-max 3").await;
    for _ in 0..5 {
        shell.run_ok("publish jobs --body x").await;
        shell.run_ok("consume jobs --count 1 --wait 30s --reject").await;
    }
    let predicted = shell.run_ok("retry jobs --all --dry-run").await;
    assert!(predicted.contains("3 would be retried, 2 skipped (destination queue is full"), "{predicted}");
    let (code, printed, _) = shell.run("retry jobs --all").await;
    assert!(code == Some(1) && printed.contains("3 retried, 2 skipped") && !printed.contains("done"), "{printed}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recalling_a_job_that_ran_succeeds_only_if_such_jobs_were_requested() {
    let (_cluster, shell) = start("").await;
    for (settlement, line, status, text) in [
        ("--reject", "recall jobs --id a", 3, "already failed"),
        ("--nack=1h", "recall jobs --id a", 3, "retry cancelled"),
        ("--nack=1h", "recall jobs --header order=42", 3, "1 awaiting a retry"),
        ("--reject", "recall jobs --state failed", 0, "1 failed"),
        ("--reject", "queue purge jobs", 0, "1 failed"),
    ] {
        shell.run_ok("publish jobs --body x --id a --header order=42").await;
        shell.run_ok(&format!("consume jobs --count 1 --wait 30s {settlement}")).await;
        let (code, printed, error) = shell.run(line).await;
        assert!(code == Some(status) && printed.contains(text), "{line}: {code:?} {printed}{error}");
        assert!(shell.query("list jobs").await.is_empty(), "{line}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_job_is_not_revived_by_a_reschedule_and_does_not_answer_for_a_newer_one() {
    let (_cluster, shell) = start("").await;
    shell.run_ok("publish jobs --body x --id a").await;
    shell.run_ok("consume jobs --count 1 --wait 30s --reject").await;
    shell.run_failing("reschedule jobs --id a --delay 1h", "dwell retry").await;
    shell.run_ok("publish jobs --body x --id a").await;
    shell.run_ok("consume jobs --count 1 --wait 30s").await;
    for line in ["recall jobs --id a", "reschedule jobs --id a --delay 1h"] {
        shell.run_failing(line, "already acknowledged").await;
    }
    assert_eq!(shell.query("list jobs").await[0]["state"], "failed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_held_message_with_several_destinations_is_skipped_with_the_command_that_reaches_it() {
    let (cluster, shell) = start("").await;
    cluster.client().declare_exchange("x", ExchangeSettings::fanout().routes_when_due(true)).await.unwrap();
    for line in ["queue declare audit", "queue declare new", "exchange bind x jobs", "exchange bind x audit"] {
        shell.run_ok(line).await;
    }
    let published = shell.query("publish --exchange x --body x --id a --header order=42 --delay 1h").await;
    let sequence = &published[0]["sequence"];
    for (line, remedy) in [
        ("recall jobs --id a", format!("recall x@delayed {sequence}")),
        ("reschedule jobs --id a --delay 2h", format!("reschedule x@delayed {sequence} --delay 2h")),
        ("recall jobs --header order=42", "recall x@delayed --header order=42".to_owned()),
        ("move jobs --state scheduled --to-queue new", "move x@delayed --state scheduled --to-queue new".to_owned()),
    ] {
        let (code, printed, error) = shell.run(line).await;
        assert!(printed.contains("x@delayed") && !printed.contains("done"), "{line}: {printed}");
        assert!(code == Some(1) && error.contains(&format!("`dwell {remedy}`")), "{line}: {code:?} {error}");
    }
    shell.run_ok("exchange unbind x audit").await;
    shell.run_ok("recall jobs --id a").await;
    assert!(shell.query("list x@delayed").await.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revoking_a_lease_has_its_own_exit_status() {
    let (_cluster, shell) = start("--lease-timeout 1h").await;
    for line in ["recall jobs --message-id a --revoke", "queue purge jobs --revoke"] {
        shell.run_ok("publish jobs --body x --message-id a").await;
        shell.run_ok("consume jobs --count 1 --wait 30s --no-ack").await;
        let (code, printed, error) = shell.run(line).await;
        assert!(code == Some(3) && printed.contains("revoked"), "{line}: {code:?} {printed}{error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_update_keeps_the_rest_of_a_limit_and_can_clear_it() {
    let (_cluster, shell) = start("--rate-limit 100/s --rate-burst 5 --history-bytes-max 10MB").await;
    shell.run_ok("queue update jobs --rate-limit 10/5m --history all").await;
    let queue = shell.query("queue describe jobs").await.remove(0);
    assert_eq!(queue["settings"]["rate_limit"], json!({ "count": 10, "interval": "5m", "burst": 5 }));
    assert_eq!(queue["settings"]["history"]["bytes_max"], 10_000_000);
    assert!(shell.run_ok("queue describe jobs").await.contains("10/5m, burst 5"));

    shell.run_failing("queue update jobs --rate-burst 2000000", "--rate-burst").await;
    shell.run_ok("queue update jobs --rate-limit none --history none").await;
    assert!(shell.query("queue describe jobs").await[0]["settings"]["rate_limit"].is_null());
    shell.run_failing("get jobs --message-id a", "history is disabled").await;
    shell.run_failing("list jobs --state finished", "records no history").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_id_is_found_with_or_without_its_queue() {
    let (_cluster, shell) = start("--default-delay 1h").await;
    shell.run_ok("queue declare mail").await;
    for target in ["jobs --id a", "jobs --id b", "mail --id a"] {
        shell.run_ok(&format!("publish {target} --body x")).await;
    }
    shell.run_ok("recall mail --id a").await;
    let states: Vec<_> = shell.query("get --id a").await.iter().map(|message| message["state"].clone()).collect();
    assert_eq!(states, ["scheduled", "recalled"]);
    shell.run_failing("get --id c", "no record").await;
    for (options, count) in [("--id a", 1), ("--id a --state ready", 0), ("--id c", 0)] {
        assert_eq!(shell.query(&format!("list jobs {options}")).await.len(), count, "{options}");
    }
    shell.run_failing("list nowhere --id a", "nowhere").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pausing_and_resuming_keeps_the_other_settings() {
    let (cluster, shell) = start("--attempts-max 3").await;
    for (line, paused, until_ms) in [
        ("queue pause jobs", true, 0),
        ("queue resume jobs", false, 0),
        ("queue pause jobs", true, 0),
        ("queue pause jobs --until 2100-01-01T00:00Z", false, 4_102_444_800_000),
        ("queue resume jobs", false, 0),
    ] {
        shell.run_ok(line).await;
        let settings = cluster.client().describe_queue("jobs").await.unwrap().settings.unwrap();
        assert_eq!((settings.paused, settings.paused_until_ms, settings.attempts_max), (paused, until_ms, 3));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reschedule_reports_the_due_time_in_cluster_time() {
    let (cluster, shell) = start("--default-delay 1h").await;
    // This is in 2096, so a time from the local clock would be smaller.
    let now_ms = 4_000_000_000_000_i64;
    shell.run_ok(&format!("cluster time set --to {now_ms} --yes")).await;
    shell.run_ok("publish jobs --body x --id a").await;
    let stored = async || cluster.client().messages_by_id("jobs", "a").next().await.unwrap().unwrap().due_at_ms;
    for options in ["--id a --delay 2h", "--all --at 2097-01-02T09:00 --time-zone Asia/Tokyo"] {
        let printed = shell.query(&format!("reschedule jobs {options}")).await.pop().unwrap();
        assert_eq!((&printed["due_at_ms"], &printed["due_at_estimated"]), (&json!(stored().await), &json!(false)));
    }
    let printed = shell.query("reschedule jobs --all --delay 3h").await.pop().unwrap();
    assert!(printed["due_at_ms"].as_i64() > Some(now_ms) && printed["due_at_estimated"] == true, "{printed}");
}
