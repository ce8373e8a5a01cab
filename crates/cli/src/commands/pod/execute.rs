//! Passes the options of `dwell pod` to `dwell-kubernetes`.

use anyhow::Context as _;
use dwell_backup::Target;
use dwell_kubernetes::{Node, Release, ReleaseSecrets, Removed, RestoreSource, Termination, prune, smoke_test};
use dwell_server::{Config, ConfigOverrides};
use serde_json::json;

use super::arguments::{
    PodCommand, PrepareArguments, RestoreSourceArguments, RunArguments, SecretArguments, StopArguments,
};
use crate::arguments::GlobalArguments;
use crate::output;
use crate::process::logging::{self, LogFormat};
use crate::process::signals::shutdown_signal;
use crate::process::{extensions, malloc};

pub async fn run(global: &GlobalArguments, command: PodCommand) -> anyhow::Result<()> {
    let report = &global.output;
    match command {
        PodCommand::Run(arguments) => serve(global, *arguments).await,
        PodCommand::Stop(arguments) => stop(global, arguments).await,
        // Logging stays off, because `kube` logs the responses that it cannot parse, and they may contain Secrets.
        PodCommand::Prepare(arguments) => release(*arguments).prepare(report).await,
        PodCommand::Test => smoke_test(&global.streaming_client()?, report).await,
        PodCommand::Prune { replicas, host, confirm } => {
            confirm.ask(&format!("This removes the nodes of pods {replicas} and above from the cluster for good."))?;
            logging::start(LogFormat::Text, "warn");
            let print = |Removed { ordinal, node_id }| {
                let text = format!("node {node_id} (pod {ordinal}) was removed");
                output::print(global.output, text, json!({ "ordinal": ordinal, "node_id": node_id }))
            };
            prune(&global.task_client()?, &host, replicas, global.timeout, report, print).await
        }
    }
}

async fn serve(global: &GlobalArguments, arguments: RunArguments) -> anyhow::Result<()> {
    let RunArguments { config, pod_name, bootstrap_nodes, host: hosts, restore, ephemeral, log_format } = arguments;
    logging::start(log_format, logging::SERVER_LEVELS);
    malloc::share_one_arena();
    let config = Config::load(config.as_deref(), ConfigOverrides::default()).context("the node cannot start")?;
    malloc::fit_to_memory_limit(&config);
    let options = global.streaming_options()?;
    let extensions = extensions::open(&config).context("the node cannot start")?;
    let restore_from = restore_source(restore);
    Node { config, extensions, pod_name, bootstrap_nodes, hosts, restore_from, ephemeral, options }
        .run(shutdown_signal())
        .await
}

async fn stop(global: &GlobalArguments, arguments: StopArguments) -> anyhow::Result<()> {
    let StopArguments { pod_name, host: hosts, client_port, http_port, wait } = arguments;
    let termination = Termination {
        pod_name,
        hosts,
        client_port,
        http_port,
        servers: &global.server,
        options: &|| global.streaming_options(),
        drain_timeout: global.timeout,
        report: &global.output,
    };
    termination.wait(wait).await
}

fn release(arguments: PrepareArguments) -> Release {
    let SecretArguments { password_secret, password_key, ca_secret, tls_secret, tls_names, clients } =
        arguments.secrets;
    Release {
        config: arguments.config,
        stateful_set: arguments.stateful_set,
        replicas: arguments.replicas,
        bootstrap_nodes: arguments.bootstrap_nodes,
        memory_limit: arguments.memory_limit,
        data_claim: arguments.data_claim,
        restore_from: restore_source(arguments.restore),
        skip_repository_check: arguments.skip_repository_check,
        secrets: ReleaseSecrets { password_secret, password_key, ca_secret, tls_secret, tls_names, clients },
    }
}

fn restore_source(arguments: RestoreSourceArguments) -> Option<RestoreSource> {
    let RestoreSourceArguments { location, backup, time, omit, key_file } = arguments;
    let time = time.map(|time| Target::Time(u64::try_from(time.as_millisecond()).unwrap_or(0)));
    let target = backup.map(Target::Backup).or(time).unwrap_or(Target::Latest);
    Some(RestoreSource { location: location?, key_file, target, omit })
}
