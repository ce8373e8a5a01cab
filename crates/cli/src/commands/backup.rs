//! `dwell backup`: creates, lists, verifies, prunes and restores backups.

mod list;
pub(super) mod restore;

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use clap::{Args, Subcommand};
use dwell_admin::backup::{Created, PROGRESS_INTERVAL};
use dwell_admin::plural;
use dwell_backup::{Backup, ChunkOwner, Key, Location, Repository, Retention};
use dwell_storage::state::{is_convertible_chunk, verify_chunk};
use serde_json::json;

use self::restore::{RestoreArguments, open};
use crate::arguments::{ConfirmArguments, GlobalArguments};
use crate::errors::incomplete::Incomplete;
use crate::output::{self, Listed, OutputFormat, bytes_text, json_fields};
use crate::time::parse_duration;

#[derive(Debug, Args)]
pub struct BackupArguments {
    #[command(subcommand)]
    command: BackupCommand,
    /// File containing the repository's encryption key (at least 32 bytes)
    ///
    /// A repository that is created with a key is encrypted, and every later command needs the same key.
    #[arg(long, global = true, value_name = "FILE")]
    key_file: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
enum BackupCommand {
    /// Back up a running cluster to object storage or a directory
    ///
    /// The backup includes every write that was confirmed before the command started. Data that an earlier backup in
    /// the repository has is not sent again. Use --namespace to back up only one namespace.
    ///
    /// Credentials come from the usual `AWS_*`, `GOOGLE_*` and `AZURE_*` environment variables.
    ///
    /// If a namespace has lost some of its partitions, backs up the remaining ones, and exits with status 4.
    Create {
        /// Repository to create or add to: a directory, or an s3://, gs:// or az:// URL
        #[arg(long, value_name = "URL")]
        to: String,
        /// Node to copy from, if it hosts a replica of the namespace [default: a follower]
        #[arg(long, value_name = "ID")]
        node: Option<u64>,
        /// Write to a bucket without --key-file, so that anyone who can read it gets the messages and password hashes
        #[arg(long)]
        allow_unencrypted: bool,
    },
    /// List a repository's backups and the periods that its archive covers (needs no cluster)
    #[command(visible_alias = "ls")]
    List(RepositoryArgument),
    /// Check backups and the archive for missing or corrupt objects (needs no cluster)
    Verify {
        #[command(flatten)]
        repository: RepositoryArgument,
        /// Backup to check [default: all backups and the archive]
        #[arg(long, value_name = "ID")]
        backup: Option<String>,
    },
    /// Delete old backups (needs no cluster)
    ///
    /// A backup is kept if either option keeps it, and the newest is always kept. Backups of different clusters, and of
    /// single namespaces, are counted separately. The archive is not affected.
    Prune {
        #[command(flatten)]
        repository: RepositoryArgument,
        /// Number of most recent backups to keep
        #[arg(long, value_name = "COUNT", required_unless_present = "keep_within")]
        keep: Option<NonZeroUsize>,
        /// Keep the backups that are younger than this, such as 30d
        #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
        keep_within: Option<Duration>,
        #[command(flatten)]
        confirm: ConfirmArguments,
    },
    /// Restore a backup or the archive into an empty data directory to bootstrap a new cluster
    ///
    /// Restore the same point on every initial member, using each node's `dwell server` settings. Then start the nodes.
    /// The cluster delivers nothing until you run `dwell cluster resume`.
    ///
    /// To restore into a running cluster, use `dwell namespace restore`.
    Restore(Box<RestoreArguments>),
}

#[derive(Debug, Args)]
struct RepositoryArgument {
    /// Repository: a directory, or an s3://, gs:// or az:// URL
    // Parsed later, because clap would print a rejected URL together with any password in it.
    #[arg(value_name = "URL")]
    url: String,
}

pub async fn run(global: &GlobalArguments, arguments: BackupArguments) -> anyhow::Result<()> {
    let format = global.output;
    let key_file = arguments.key_file.as_deref();
    match arguments.command {
        BackupCommand::Create { to, node, allow_unencrypted } => {
            let to: Location = to.parse()?;
            anyhow::ensure!(
                !to.is_bucket() || key_file.is_some() || allow_unencrypted,
                "a backup in {to} would expose messages, password hashes and signing secrets to anyone who can read \
                 the bucket; encrypt it with --key-file, or pass --allow-unencrypted"
            );
            let created = create(global, &to, key_file.map(Key::read).transpose()?, node).await;
            let created = created.with_context(|| format!("cannot create a backup in {to}"))?;
            show_created(format, &created)?;
            anyhow::ensure!(created.incomplete.is_empty(), Incomplete(created.incomplete.join("; ")));
            Ok(())
        }
        BackupCommand::List(repository) => list::run(format, &open(&repository.url, key_file).await?).await,
        BackupCommand::Verify { repository, backup } => {
            verify(format, &open(&repository.url, key_file).await?, backup.as_deref()).await
        }
        BackupCommand::Prune { repository, keep, keep_within, confirm } => {
            let retention =
                Retention { keep: keep.map_or(1, NonZeroUsize::get), keep_within: keep_within.unwrap_or_default() };
            let repository = open(&repository.url, key_file).await?;
            confirm.ask(&format!("This permanently deletes old backups from {}.", repository.location()))?;
            prune(format, &repository, retention).await
        }
        BackupCommand::Restore(arguments) => restore::run(global, *arguments, key_file).await,
    }
}

async fn create(
    global: &GlobalArguments,
    to: &Location,
    key: Option<Key>,
    node: Option<u64>,
) -> anyhow::Result<Created> {
    let client = global.client()?;
    let repository = Repository::open_or_create(to, key.as_ref()).await?;
    dwell_admin::backup::create(&client, global.named_namespace(), &repository, node, &global.output).await
}

fn show_created(format: OutputFormat, created: &Created) -> anyhow::Result<()> {
    let mut rows: Vec<_> = Backup::COLUMNS.into_iter().zip(created.backup.row()).collect();
    rows.extend([("sent", bytes_text(created.bytes_sent)), ("outcome", "written".to_owned())]);
    let mut value = created.backup.to_json();
    value["bytes_sent"] = json!(created.bytes_sent);
    value["outcome"] = json!("written");
    output::record(format, &rows, value)
}

async fn verify(format: OutputFormat, repository: &Repository, backup: Option<&str>) -> anyhow::Result<()> {
    let check_chunk = |owner, chunk: &_| match owner {
        ChunkOwner::Backup if is_convertible_chunk(chunk) => Ok(()),
        ChunkOwner::Backup | ChunkOwner::Archive => verify_chunk(chunk),
    };
    let mut verifying = std::pin::pin!(repository.verify(backup, check_chunk));
    let verified = loop {
        if let Ok(verified) = tokio::time::timeout(PROGRESS_INTERVAL, &mut verifying).await {
            break verified;
        }
        output::notice(format, &format!("{} read", bytes_text(repository.transferred().received_bytes)));
    };
    let verified = verified.with_context(|| format!("{} failed verification", repository.location()))?;
    let rows = [
        ("backups", verified.backups.len().to_string()),
        ("objects", verified.objects.to_string()),
        ("size", bytes_text(verified.bytes)),
        ("outcome", "intact".to_owned()),
    ];
    output::record(format, &rows, json_fields!(verified => backups, objects, bytes; "outcome": "intact"))
}

async fn prune(format: OutputFormat, repository: &Repository, retention: Retention) -> anyhow::Result<()> {
    let pruned = repository.prune_backups(retention).await?;
    if pruned.deferred {
        let text = "unused data was not deleted, because a backup is running or was interrupted; prune again later";
        output::notice(format, text);
    }
    let text = format!("deleted {} and freed {}", plural(pruned.backups.len(), "backup"), bytes_text(pruned.bytes));
    output::print(format, text, json_fields!(pruned => backups, objects, bytes, deferred; "outcome": "pruned"))
}
