//! Delay queues that are made of a TTL and a dead-letter target.

use super::*;
use crate::command_line::Shell;

const TTL: (&str, AMQPValue) = ("x-message-ttl", AMQPValue::LongInt(5_400_000));

fn job() -> BasicProperties {
    BasicProperties::default().with_message_id("m".into()).with_headers(table(&[("customer", text("7"))]))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_on_a_work_queue_name_its_delay_queues() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (_connection, channel) = channel_of(&cluster.nodes()[0]).await;
    let shell = Shell { servers: cluster.client_addresses() };
    for queue in ["work", "other"] {
        declare(&channel, queue, &[]).await;
        bind(&channel, queue, "amq.direct", &format!("to-{queue}"), &[]).await;
    }
    declare_dead_lettering(&channel, "laravel", "work", &[TTL]).await;
    let through_exchange =
        [TTL, ("x-dead-letter-exchange", text("amq.direct")), ("x-dead-letter-routing-key", text("to-work"))];
    declare(&channel, "symfony", &through_exchange).await;
    declare_dead_lettering(&channel, "own-ttl", "work", &[]).await;

    for (name, job) in [("laravel", job()), ("symfony", job()), ("own-ttl", job().with_expiration("5400000".into()))] {
        assert!(publish(&channel, name, "job", job).await);
        for command in ["recall work", "expire work", "reschedule work --delay 1s"] {
            let remedy = format!("`dwell recall {name} --message-id m`");
            shell.run_failing(&format!("{command} --message-id m"), &remedy).await;
        }
        shell.run_failing("recall work --header customer=7", &format!("`{name}` holds 1 matching message")).await;
        shell.run_failing("recall work --header customer=7", &format!("`dwell recall {name} --header ")).await;
        for command in ["recall work --all", "recall work --state scheduled", "queue purge work"] {
            shell.run_failing(command, &format!("`dwell recall {name} --all`")).await;
        }
        let remedy = format!("`dwell recall {name} --header ");
        shell.run_failing("recall work --state scheduled --header customer=7", &remedy).await;
        let later_ms = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() + 3_600_000;
        shell.run_failing(&format!("recall work --due-from {later_ms}"), &format!("`dwell list {name}`")).await;
        shell.run_failing(&format!("retry {name} --all"), &format!("`dwell expire {name} --all`")).await;
        shell.run_failing("get work --message-id m", &format!("`dwell get {name} --message-id m`")).await;
        for command in ["timeline work --within 2h", "timeline work", "timeline"] {
            let notes = notes(&shell, command).await;
            assert!(notes.contains(&format!("`{name}` holds 1 message")), "{command}: {notes}");
        }
        for command in
            ["timeline other --within 2h", "recall other --header customer=7", "recall work --header customer=8"]
        {
            assert!(!notes(&shell, command).await.contains(name), "{command}");
        }
        assert_eq!(shell.query(&format!("queue describe {name}")).await[0]["health"]["status"], "healthy");
        shell.run_ok(&format!("recall {name} --message-id m")).await;
    }

    // Without a TTL, a message waits for a consumer.
    assert!(publish(&channel, "own-ttl", "job", job()).await);
    assert!(!notes(&shell, "timeline").await.contains("delay queue"));
    assert_eq!(shell.query("queue describe own-ttl").await[0]["health"]["cause"], "no_consumers");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reschedule_in_all_queues_continues_past_a_delay_queue() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (_connection, channel) = channel_of(&cluster.nodes()[0]).await;
    let shell = Shell { servers: cluster.client_addresses() };
    declare(&channel, "aaa", &[]).await;
    declare_dead_lettering(&channel, "delay", "aaa", &[TTL]).await;
    declare(&channel, "zzz", &[]).await;
    for queue in ["aaa", "delay", "zzz"] {
        assert!(publish(&channel, queue, "job", job()).await);
    }

    let (status, _, error) = shell.run("reschedule --all-queues --header customer=7 --delay 5h").await;
    assert_eq!(status, Some(1), "{error}");
    for part in ["incomplete, with 2 messages rescheduled", "delay queue `delay`", "`dwell expire`"] {
        assert!(error.contains(part), "{error}");
    }
    assert!(!error.contains("Nothing was changed"), "{error}");
    for (queue, scheduled) in [("aaa", 1), ("delay", 0), ("zzz", 1)] {
        assert_eq!(cluster.client().queue_counts(queue).await.unwrap().scheduled, scheduled, "{queue}");
    }
}

/// Runs a command that must succeed, and returns its standard error.
async fn notes(shell: &Shell, line: &str) -> String {
    let (status, _, notes) = shell.run(line).await;
    assert_eq!(status, Some(0), "{line}: {notes}");
    notes
}
