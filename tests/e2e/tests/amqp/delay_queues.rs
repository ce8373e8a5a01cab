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
        for command in ["recall work --all", "queue purge work"] {
            shell.run_failing(command, &format!("`dwell recall {name} --all`")).await;
        }
        shell.run_failing(&format!("retry {name} --all"), &format!("`dwell expire {name} --all`")).await;
        shell.run_failing("get work --message-id m", &format!("`dwell get {name} --message-id m`")).await;
        for command in ["forecast work --within 2h", "timeline work", "timeline"] {
            let notes = notes(&shell, command).await;
            assert!(notes.contains(&format!("`{name}` holds 1 message")), "{command}: {notes}");
        }
        for command in ["forecast other", "recall other --header customer=7", "recall work --header customer=8"] {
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

/// Runs a command that must succeed, and returns its standard error.
async fn notes(shell: &Shell, line: &str) -> String {
    let (status, _, notes) = shell.run(line).await;
    assert_eq!(status, Some(0), "{line}: {notes}");
    notes
}
