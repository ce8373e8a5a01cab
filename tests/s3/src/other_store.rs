//! Runs MinIO or Azurite with one bucket.

use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::Context as _;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use dwell_local_cluster::free_ports;
use reqwest::{Client, RequestBuilder};
use ring::hmac;
use tempfile::TempDir;

use crate::server::{ACCOUNT, BUCKET, POLL_INTERVAL, SECRET, START_TIMEOUT, environment, http_client, url};

const LOG: &str = "server.log";
const AZURE_VERSION: &str = "2023-11-03";

/// An object store on the loopback interface that checks signatures. Dropping it kills the process and deletes its data.
#[derive(Debug)]
pub struct OtherStore {
    /// The URL of a repository in the store.
    pub url: String,
    /// The environment variables with which a client reaches the store.
    pub environment: Vec<(&'static str, String)>,
    process: Child,
    directory: TempDir,
}

impl OtherStore {
    /// Starts MinIO, an S3 server.
    pub async fn minio() -> anyhow::Result<OtherStore> {
        let directory = TempDir::with_prefix("dwell-minio-")?;
        let address = free_address()?;
        // MinIO takes a directory of a new drive for a bucket.
        std::fs::create_dir_all(directory.path().join("data").join(BUCKET))?;
        let mut command = Command::new("minio");
        command.args(["server", "data", "--certs-dir=certs", &format!("--address={address}")]);
        command.envs([("MINIO_ROOT_USER", ACCOUNT), ("MINIO_ROOT_PASSWORD", SECRET)]);
        command.envs([("MINIO_BROWSER", "off"), ("MINIO_UPDATE", "off")]);
        let process = spawn(command, directory.path())?;
        let store = OtherStore { url: url("site"), environment: environment(address), process, directory };
        store.once_accepted(|http| http.get(format!("http://{address}/minio/health/cluster"))).await
    }

    /// Starts Azurite, Microsoft's emulator of Azure Blob Storage.
    pub async fn azurite() -> anyhow::Result<OtherStore> {
        let directory = TempDir::with_prefix("dwell-azurite-")?;
        let address = free_address()?;
        let endpoint = format!("http://{address}/{ACCOUNT}");
        let key = BASE64_STANDARD.encode(SECRET);
        let mut command = Command::new("azurite-blob");
        command.args([
            "--disableTelemetry",
            "--silent",
            "--blobHost=127.0.0.1",
            &format!("--blobPort={}", address.port()),
        ]);
        command.env("AZURITE_ACCOUNTS", format!("{ACCOUNT}:{key}"));
        let process = spawn(command, directory.path())?;
        let environment = vec![
            ("AZURE_STORAGE_ENDPOINT", endpoint.clone()),
            ("AZURE_STORAGE_ACCOUNT_NAME", ACCOUNT.to_owned()),
            ("AZURE_STORAGE_ACCOUNT_KEY", key),
        ];
        let store = OtherStore { url: format!("az://{BUCKET}/site"), environment, process, directory };
        store.once_accepted(|http| create_container(http, &endpoint)).await
    }

    /// Repeats a request until the store has accepted it.
    async fn once_accepted(mut self, request: impl Fn(&Client) -> RequestBuilder) -> anyhow::Result<OtherStore> {
        let http = http_client()?;
        let log = self.directory.path().join(LOG);
        let attempts = async {
            while !request(&http).send().await.is_ok_and(|response| response.status().is_success()) {
                anyhow::ensure!(self.process.try_wait()?.is_none(), "the process exited");
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            anyhow::Ok(())
        };
        let started = tokio::time::timeout(START_TIMEOUT, attempts).await.unwrap_or_else(|late| Err(late.into()));
        started.with_context(|| {
            format!("the store did not start:\n{}", std::fs::read_to_string(log).unwrap_or_default())
        })?;
        Ok(self)
    }
}

impl Drop for OtherStore {
    fn drop(&mut self) {
        // These calls fail only if the process has already exited.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn free_address() -> anyhow::Result<SocketAddr> {
    Ok((Ipv4Addr::LOCALHOST, free_ports(1)?[0]).into())
}

fn spawn(mut command: Command, directory: &Path) -> anyhow::Result<Child> {
    let log = File::create(directory.join(LOG))?;
    command.current_dir(directory).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    let program = command.get_program().display().to_string();
    command
        .spawn()
        .with_context(|| format!("cannot run `{program}`; install it with `tools/setup stores` and put it on PATH"))
}

/// Returns Azure's Create Container request, with Shared Key authorization.
fn create_container(http: &Client, endpoint: &str) -> RequestBuilder {
    // The signature covers eleven standard headers, none of which is set.
    let headers = "\n".repeat(11);
    let signed =
        format!("PUT\n{headers}x-ms-version:{AZURE_VERSION}\n/{ACCOUNT}/{ACCOUNT}/{BUCKET}\nrestype:container");
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, SECRET.as_bytes()), signed.as_bytes());
    http.put(format!("{endpoint}/{BUCKET}?restype=container"))
        .header("x-ms-version", AZURE_VERSION)
        .header("Authorization", format!("SharedKey {ACCOUNT}:{}", BASE64_STANDARD.encode(signature)))
}
