//! Runs SeaweedFS with one bucket.

use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::Context as _;
use dwell_local_cluster::free_ports;
use reqwest::{Client, Method};
use tempfile::TempDir;

pub(crate) const BUCKET: &str = "dwell";
pub(crate) const ACCOUNT: &str = "dwell";
pub(crate) const SECRET: &str = "dwell-test-secret";
const CREDENTIALS: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", ACCOUNT), ("AWS_SECRET_ACCESS_KEY", SECRET)];
const ARGUMENTS: &str = "-logtostderr server -dir=. -ip=127.0.0.1 -master.peers=none -master.telemetry=false \
    -volume.max=100 -volume.minFreeSpace=0 -filer.localSocket=filer.sock -s3 -s3.localSocket=s3.sock -s3.port.iceberg=0";
/// The services of the process. Each has an HTTP port and a gRPC port.
const SERVICES: [&str; 4] = ["s3", "master", "filer", "volume"];
pub(crate) const START_TIMEOUT: Duration = Duration::from_secs(120);
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns the URL of `path` in the bucket.
pub fn url(path: &str) -> String {
    format!("s3://{BUCKET}/{path}")
}

/// Returns the environment variables with which a client reaches the server, or a proxy for it, at `address`.
pub fn environment(address: SocketAddr) -> Vec<(&'static str, String)> {
    let mut variables = vec![("AWS_ENDPOINT_URL", format!("http://{address}")), ("AWS_REGION", "us-east-1".to_owned())];
    variables.extend(CREDENTIALS.map(|(name, value)| (name, value.to_owned())));
    variables
}

pub(crate) fn http_client() -> reqwest::Result<Client> {
    // `reqwest` needs a provider even without TLS. This fails only if there already is one.
    let _ = dwell_transport::crypto_provider().install_default();
    Client::builder().no_proxy().build()
}

/// An S3 server on the loopback interface that checks signatures. Dropping it kills the process and deletes its data.
#[derive(Debug)]
pub struct S3Server {
    process: Child,
    http: Client,
    address: SocketAddr,
    /// The port of SeaweedFS's own file API, which needs no signatures.
    filer: u16,
    grpc_ports: Vec<u16>,
    _directory: TempDir,
}

impl S3Server {
    /// Starts the server and waits until its bucket accepts writes, which takes about 15 seconds.
    pub async fn start() -> anyhow::Result<S3Server> {
        let http = http_client()?;
        let directory = TempDir::with_prefix("dwell-s3-")?;
        let log = directory.path().join("server.log");
        let ports = free_ports(SERVICES.len())?;
        let grpc_ports = free_ports(SERVICES.len())?;
        let mut command = Command::new("weed");
        command.args(ARGUMENTS.split(' ')).envs(CREDENTIALS).current_dir(directory.path());
        for ((service, port), grpc_port) in SERVICES.iter().zip(&ports).zip(&grpc_ports) {
            command.args([format!("-{service}.port={port}"), format!("-{service}.port.grpc={grpc_port}")]);
        }
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(File::create(&log)?);
        let process =
            command.spawn().context("cannot run `weed`; install it with `tools/setup s3` and put it on PATH")?;
        let s3 = ports[0];
        let master = ports[1];
        let filer = ports[2];
        let mut server = S3Server {
            process,
            http,
            address: (Ipv4Addr::LOCALHOST, s3).into(),
            filer,
            grpc_ports,
            _directory: directory,
        };
        let requests = [
            (s3, Method::GET, "/healthz".to_owned()),
            (filer, Method::POST, format!("/buckets/{BUCKET}/")),
            // Without volumes, the first write would stall for several seconds.
            (master, Method::GET, format!("/vol/grow?collection={BUCKET}&count=2")),
        ];
        for (port, method, path) in requests {
            server.send_until_accepted(port, method, &path).await.with_context(|| {
                format!("SeaweedFS did not accept `{path}`:\n{}", std::fs::read_to_string(&log).unwrap_or_default())
            })?;
        }
        Ok(server)
    }

    /// Returns the address of the S3 API.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the sorted paths of the first 10,000 objects in a directory of the bucket. Fails if there are none.
    pub async fn list(&self, directory: &str) -> anyhow::Result<Vec<String>> {
        let bucket = format!("/buckets/{BUCKET}/");
        let listing = self.send(self.filer, Method::GET, &format!("{bucket}{directory}/?limit=10000")).await?;
        let listing: serde_json::Value = serde_json::from_str(&listing)?;
        let entries = listing["Entries"].as_array().with_context(|| format!("{directory} is empty"))?;
        let paths = entries.iter().filter_map(|entry| entry["FullPath"].as_str()?.strip_prefix(&bucket));
        Ok(paths.map(str::to_owned).collect())
    }

    /// Deletes the object at `path` in the bucket.
    pub async fn delete(&self, path: &str) -> anyhow::Result<()> {
        self.send(self.filer, Method::DELETE, &format!("/buckets/{BUCKET}/{path}")).await.map(drop)
    }

    /// Sends a request without a body, and returns the body of a successful response.
    async fn send(&self, port: u16, method: Method, path: &str) -> anyhow::Result<String> {
        let request = self.http.request(method, format!("http://127.0.0.1:{port}{path}"));
        Ok(request.header("Accept", "application/json").send().await?.error_for_status()?.text().await?)
    }

    async fn send_until_accepted(&mut self, port: u16, method: Method, path: &str) -> anyhow::Result<()> {
        let attempts = async {
            while self.send(port, method.clone(), path).await.is_err() {
                anyhow::ensure!(self.process.try_wait()?.is_none(), "the process exited");
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            anyhow::Ok(())
        };
        tokio::time::timeout(START_TIMEOUT, attempts).await?
    }
}

impl Drop for S3Server {
    fn drop(&mut self) {
        // These calls fail only if the process has already exited.
        let _ = self.process.kill();
        let _ = self.process.wait();
        // No option moves these sockets into the temporary directory.
        for (service, port) in SERVICES.iter().zip(&self.grpc_ports) {
            let _ = std::fs::remove_file(format!("/tmp/seaweedfs-{service}-grpc-{port}.sock"));
        }
    }
}
