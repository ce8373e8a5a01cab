//! `dwell cluster erase`: requests an erasure, and waits for the outcome on every node.

use std::time::{Duration, Instant};

use dwell_client::{Client, Member};
use dwell_proto::v1::RequestErasureResponse;
use futures::future::{join_all, try_join_all};
use serde_json::json;
use tokio::time::timeout;

use crate::arguments::GlobalArguments;
use crate::output::{self, OutputFormat};
use crate::time::format_time_ms;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// The time without a response after which a node counts as unreachable.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// The time that a node has to learn of the request from the leader.
const RECEIPT_TIMEOUT: Duration = Duration::from_secs(30);

pub async fn run(global: &GlobalArguments) -> anyhow::Result<()> {
    let client = global.client()?;
    let RequestErasureResponse { request_id, archived_until_ms } = client.request_erasure().await?;
    let members = client.discover().await?.members;
    let namespaces = client.list_groups().await?;
    let nodes = members.iter().map(async |member| {
        let id = member.node_id;
        let hosted = namespaces.iter().filter(|namespace| namespace.node_ids.contains(&id));
        let hosted: Vec<_> = hosted.map(|namespace| namespace.name.as_str()).collect();
        let (outcome, problems) = match wait(&client, member, request_id, global.output).await {
            Ok(problems) if problems.is_empty() => ("erased", problems),
            Ok(problems) => ("incomplete", problems),
            Err(error) => ("unreachable", vec![error.to_string(), format!("its replicas: {}", hosted.join(", "))]),
        };
        let lines: Vec<_> = std::iter::once(format!("node {id}: {outcome}")).chain(problems.clone()).collect();
        let value = json!({ "node_id": id, "outcome": outcome, "namespaces": hosted, "problems": problems });
        output::print(global.output, lines.join("\n  "), value)?;
        anyhow::Ok(problems.is_empty())
    });
    let failed = try_join_all(nodes).await?.into_iter().filter(|is_erased| !is_erased).count();
    print_remaining(global.output, archived_until_ms, archive_error(&client, &members).await)?;
    anyhow::ensure!(
        failed == 0,
        "deleted data may remain on {failed} of {}; the nodes keep trying, so run the command again to confirm",
        output::plural(members.len(), "node")
    );
    // A node that had not erased yet may have sent its files to one that had.
    for member in &members {
        if let Some(problem) = wait(&client, member, request_id, global.output).await?.first() {
            anyhow::bail!("node {}: {problem}; run the command again", member.node_id);
        }
    }
    let current = client.list_groups().await?;
    let moved = current.iter().find(|now| {
        namespaces
            .iter()
            .any(|then| then.group_id == now.group_id && (then.r#move.is_some() || then.node_ids != now.node_ids))
    });
    if let Some(namespace) = moved {
        anyhow::bail!(
            "namespace `{}` was moving, so its new replica may hold deleted data; run the command again after the move",
            namespace.name
        );
    }
    Ok(())
}

/// Returns the first error that keeps a node from updating the archive, which may also delay its pruning.
async fn archive_error(client: &Client, members: &[Member]) -> Option<String> {
    let statuses = join_all(members.iter().map(|member| timeout(SILENCE_MAX, client.member_status(member)))).await;
    statuses.into_iter().flatten().flatten().find_map(|status| {
        let error = status.archive?.error;
        (!error.is_empty()).then(|| format!("node {} cannot update it: {error}", status.node_id))
    })
}

/// Prints the places that an erasure does not reach.
fn print_remaining(
    format: OutputFormat,
    archived_until_ms: Option<i64>,
    archive_error: Option<String>,
) -> anyhow::Result<()> {
    let archived_until_ms = archived_until_ms.filter(|_| archive_error.is_none());
    let until = archived_until_ms.map(|at_ms| format!("{} if the store stays reachable", format_time_ms(at_ms)));
    let until = until
        .or(archive_error
            .map(|error| format!("you delete it, or at some time after it has recovered, because {error}")));
    let archive = until.map(|until| ("archive", format!("deleted messages, until {until}")));
    let earlier = (
        "earlier archives",
        "deleted messages, until you delete any archive that a restore, a salvage or a fork has left".to_owned(),
    );
    let backups = ("backups", "deleted messages, until you prune the backups that started before now".to_owned());
    let history = (
        "history",
        "IDs, errors and stack traces, until the first erasure after their queue's history retention (7 days by default); \
         `dwell recall --forget-history` deletes them sooner"
            .to_owned(),
    );
    let dedupe = ("deduplication", "dedupe IDs, until the first erasure after their queue's window".to_owned());
    let audit = (
        "audit log",
        "the IDs and filters in requests, including those of a recall, until you delete the nodes' logs".to_owned(),
    );
    let places: Vec<_> = archive.into_iter().chain([earlier, backups, history, dedupe, audit]).collect();
    let text: String = places.iter().map(|(place, what)| format!("\n  {place}: {what}")).collect();
    let remaining: Vec<_> = places.iter().map(|(place, what)| json!({ "place": place, "description": what })).collect();
    output::print(
        format,
        format!("not erased:{text}"),
        json!({ "remaining": remaining, "archived_until_ms": archived_until_ms }),
    )
}

/// Waits until a node has attempted the request, and returns the problems that it had.
async fn wait(client: &Client, member: &Member, request_id: u64, format: OutputFormat) -> anyhow::Result<Vec<String>> {
    let started = Instant::now();
    let mut answered = started;
    let mut reported = started;
    loop {
        match client.erasure_status(&member.client_address).await {
            Ok(status) if status.attempted_request_id >= request_id => return Ok(status.problems),
            Ok(status) if status.received_request_id < request_id && started.elapsed() >= RECEIPT_TIMEOUT => {
                anyhow::bail!("it did not receive the request from the leader within {RECEIPT_TIMEOUT:?}")
            }
            Ok(_) => answered = Instant::now(),
            Err(error) if answered.elapsed() >= SILENCE_MAX => return Err(error.into()),
            Err(_) => {}
        }
        if reported.elapsed() >= PROGRESS_INTERVAL {
            reported = Instant::now();
            output::notice(format, &format!("node {}: erasing for {}s", member.node_id, started.elapsed().as_secs()));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
