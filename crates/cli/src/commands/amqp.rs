//! `dwell amqp`: the AMQP door by itself, before a cluster that is elsewhere.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, ensure};
use clap::Args;
use dwell_amqp::{Cluster, Door, DoorOptions, Identity};
use dwell_server::Config;
use dwell_transport::{Tcp, Tls, TlsFiles, Transport};
use prometheus::Registry;
use tokio_util::sync::CancellationToken;

use crate::arguments::GlobalArguments;
use crate::output;
use crate::signals::told_to_end;

#[derive(Debug, Args)]
pub struct AmqpArguments {
    /// Where to listen for clients that speak AMQP 0-9-1
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:5672")]
    listen: SocketAddr,
    /// The product and the version that clients are told, by which some of them choose what they ask for
    #[arg(long, value_name = "\"PRODUCT VERSION\"", default_value = Identity::DEFAULT)]
    identity: Identity,
    /// Listen with TLS, and show clients this certificate, in PEM. It is read once, at the start
    #[arg(long, value_name = "FILE", requires = "listen_key")]
    listen_certificate: Option<PathBuf>,
    /// The private key of that certificate, in PEM
    #[arg(long, value_name = "FILE", requires = "listen_certificate")]
    listen_key: Option<PathBuf>,
    /// Listen beyond loopback, without TLS: whoever listens on the way reads passwords and messages
    #[arg(long)]
    allow_insecure: bool,
}

pub async fn run(global: &GlobalArguments, arguments: AmqpArguments) -> anyhow::Result<()> {
    let address = arguments.listen;
    let transport: Box<dyn Transport> = match arguments.listen_certificate.zip(arguments.listen_key) {
        None => Box::new(Tcp::default()),
        identity => Box::new(Tls::open(TlsFiles { identity, authority: None })?),
    };
    ensure!(
        address.ip().is_loopback() || transport.is_secure() || arguments.allow_insecure,
        "{address} can be reached from other machines, and this port has no TLS: give it --listen-certificate and \
         --listen-key, or add --allow-insecure"
    );
    let options = global.streaming_options()?;
    // Each client brings a login of its own.
    let way = Arc::new(move |_| options.clone());
    let cluster = Cluster { addresses: global.server.clone(), way };
    let stopping = CancellationToken::new();
    let options = DoorOptions {
        body_bytes_max: Config::default().body_bytes_max,
        identity: arguments.identity,
        // The cluster would have to take this process's word for it.
        takes_certificates: false,
        memory: Config::default().memory_budget().delivery_memory(),
    };
    let door = Door::new(options, &Registry::new(), stopping.clone())?;
    let incoming = transport.listen(address).await.with_context(|| format!("cannot listen on {address}"))?;
    output::line(format!("AMQP 0-9-1 at {address}, for the cluster at {}", global.server.join(",")))?;
    let ending = async {
        let told = told_to_end().await;
        stopping.cancel();
        told
    };
    let ((), told) = tokio::join!(door.serve(incoming, cluster), ending);
    Ok(told?)
}
