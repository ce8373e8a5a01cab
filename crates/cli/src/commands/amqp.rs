//! `dwell amqp`: a standalone AMQP gateway for a remote cluster.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::Args;
use dwell_amqp::{Backend, DEFAULT_PORT, Gateway, GatewayOptions, Identity, listen_on_loopback};
use dwell_server::Config;
use dwell_transport::{Tcp, Tls, TlsFiles, Transport};
use prometheus::Registry;
use tokio_util::sync::CancellationToken;

use crate::arguments::GlobalArguments;
use crate::output;
use crate::process::extensions::SERVE_AMQP1;
use crate::process::signals::shutdown_signal;

#[derive(Debug, Args)]
pub struct AmqpArguments {
    /// Address to listen on for AMQP clients [default: loopback port 5672, IPv4 and IPv6]
    #[arg(long, value_name = "IP:PORT")]
    listen: Option<SocketAddr>,
    /// Product name and version to report to clients; some clients use these to detect features
    #[arg(long, value_name = "\"PRODUCT VERSION\"", default_value = Identity::DEFAULT)]
    identity: Identity,
    /// Serve TLS with this certificate (PEM), which is read once at startup
    #[arg(long, value_name = "FILE", requires = "listen_key")]
    listen_certificate: Option<PathBuf>,
    /// Private key (PEM) for --listen-certificate
    #[arg(long, value_name = "FILE", requires = "listen_certificate")]
    listen_key: Option<PathBuf>,
    /// Allow listening on a non-loopback address without TLS (passwords and messages are sent unencrypted)
    #[arg(long)]
    allow_insecure: bool,
}

pub async fn run(global: &GlobalArguments, arguments: AmqpArguments) -> anyhow::Result<()> {
    let address = arguments.listen.unwrap_or(SocketAddr::from(([127, 0, 0, 1], DEFAULT_PORT)));
    let transport: Box<dyn Transport> = match arguments.listen_certificate.zip(arguments.listen_key) {
        None => Box::new(Tcp::default()),
        identity => Box::new(Tls::open(TlsFiles { identity, authority: None })?),
    };
    ensure!(
        address.ip().is_loopback() || transport.is_secure() || arguments.allow_insecure,
        "refusing to listen on non-loopback address {address} without TLS; use --listen-certificate and \
         --listen-key, or add --allow-insecure"
    );
    let options = global.streaming_options()?;
    // Each AMQP client authenticates with its own credentials.
    let cluster = Backend::Grpc { addresses: global.server.clone(), options: Box::new(options) };
    let stopping = CancellationToken::new();
    let options = GatewayOptions {
        body_bytes_max: Config::default().body_bytes_max,
        identity: arguments.identity,
        // Certificate login is not available, because TLS terminates at this gateway and the cluster never sees the
        // client's certificate.
        accepts_certificates: false,
        memory: dwell_server::MemoryBudget::new(&Config::default()).delivery_memory(),
        serve_amqp1: SERVE_AMQP1,
    };
    let gateway = Gateway::new(options, &Registry::new(), stopping.clone())?;
    let (incoming, addresses) = if arguments.listen.is_some() {
        (transport.listen(address).await.with_context(|| format!("cannot listen on {address}"))?, vec![address])
    } else {
        let listening = listen_on_loopback(&*transport, DEFAULT_PORT).await;
        listening
            .with_context(|| format!("cannot listen on localhost:{DEFAULT_PORT}; use --listen to change the port"))?
    };
    let addresses = addresses.iter().map(SocketAddr::to_string).collect::<Vec<_>>().join(" and ");
    output::line(format!("listening for AMQP on {addresses}, forwarding to {}", global.server.join(",")))?;
    let ending = async {
        let signal = shutdown_signal().await;
        stopping.cancel();
        signal
    };
    let ((), signal) = tokio::join!(gateway.serve(incoming, cluster), ending);
    Ok(signal?)
}
