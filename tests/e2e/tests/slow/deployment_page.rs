//! Follows `docs/operations/deployment.md` on one machine, with the page's own commands and configuration.
//!
//! The test changes only what needs several machines or root. Each node gets a loopback address for its host name, free
//! ports, and a directory for its absolute paths. The test also starts the nodes in place of systemd.

use std::path::Path;
use std::process::{Output, Stdio};

use dwell_local_cluster::free_ports;
use dwell_test_support::environment::{READY_TIMEOUT, STEADY, binary, dwell_command, until};
use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

const PAGE: &str = include_str!("../../../../docs/operations/deployment.md");
const SYSTEMCTL: &str = "sudo systemctl enable --now dwell";

/// Returns the page's code blocks in `language`.
fn blocks(language: &str) -> Vec<&'static str> {
    let fenced = PAGE.split("```").skip(1).step_by(2);
    fenced.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).collect()
}

/// Returns the ports that the page's table says to open.
fn documented_ports() -> Vec<u16> {
    PAGE.lines().filter_map(|line| line.split('|').nth(2)?.trim().parse().ok()).collect()
}

/// A stand-in for one of the page's machines.
struct Host {
    node_id: u8,
    /// The address that replaces the host name. It is not 127.0.0.1, on which a node also listens by default.
    address: String,
    /// Each documented port, and the free port that replaces it.
    ports: Vec<(u16, u16)>,
    root: TempDir,
}

impl Host {
    fn new(node_id: u8) -> Host {
        let documented = documented_ports();
        let free = free_ports(documented.len()).unwrap();

        Host {
            node_id,
            address: format!("127.0.0.1{node_id}"),
            ports: documented.into_iter().zip(free).collect(),
            root: TempDir::new().unwrap(),
        }
    }

    /// Replaces this host's name, and the ports that follow it.
    fn resolve(&self, mut text: String) -> String {
        let name = format!("dwell-{}.example", self.node_id);
        for (documented, port) in &self.ports {
            text = text.replace(&format!("{name}:{documented}"), &format!("{}:{port}", self.address));
        }
        text.replace(&name, &self.address)
    }

    /// Adapts commands or a configuration to run on this host, without root.
    fn localize(&self, text: &str) -> String {
        let root = self.root.path().display();
        let mut text = text
            .replace("sudo --user dwell ", "")
            .replace("sudo ", "")
            .replace("--owner dwell ", "")
            .replace("/etc/dwell", &format!("{root}/etc/dwell"))
            .replace("/var/lib", &format!("{root}/var/lib"));

        for (documented, port) in &self.ports {
            text = text.replace(&format!("0.0.0.0:{documented}"), &format!("0.0.0.0:{port}"));
        }
        text
    }
}

/// The page's three hosts, and the workstation's home directory.
struct Site {
    hosts: [Host; 3],
    home: TempDir,
}

impl Site {
    fn new() -> Site {
        let home = TempDir::new().unwrap();
        std::os::unix::fs::symlink(binary().unwrap().canonicalize().unwrap(), home.path().join("dwell")).unwrap();
        Site { hosts: [1, 2, 3].map(Host::new), home }
    }

    fn resolve(&self, text: &str) -> String {
        let text = text.replace("DNS:$node", "IP:$node");
        self.hosts.iter().fold(text, |text, host| host.resolve(text))
    }

    async fn try_run(&self, directory: &Path, script: &str) -> Output {
        let home = self.home.path();
        let mut bash = Command::new("bash");
        bash.args(["-e", "-o", "pipefail", "-c", self.resolve(script).as_str()])
            .current_dir(directory)
            .env_clear()
            .envs(std::env::vars_os().filter(|(name, _)| !name.as_encoded_bytes().starts_with(b"DWELL_")))
            .env("PATH", format!("{}:{}", home.display(), std::env::var("PATH").unwrap()))
            .env("HOME", home)
            .env("no_proxy", "*")
            .stdin(Stdio::null())
            .kill_on_drop(true);

        let result = tokio::time::timeout(READY_TIMEOUT * 3, bash.output()).await;
        result.unwrap_or_else(|_| panic!("the script did not finish:\n{script}")).unwrap()
    }

    /// Runs a script that must succeed, and returns its standard output.
    async fn run(&self, directory: &Path, script: &str) -> String {
        let output = self.try_run(directory, script).await;
        assert!(output.status.success(), "{script}\n{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Installs a host's files and configuration, validates them and starts its node.
    async fn start(&self, host: &Host, install: &str, validate: &str) -> Child {
        let copied = self.home.path().join(".dwell").join(&host.address);
        self.run(&copied, &host.localize(install)).await;

        // The Debian package creates these.
        for directory in ["var/lib/dwell", "var/lib/dwell-cluster"] {
            std::fs::create_dir_all(host.root.path().join(directory)).unwrap();
        }

        let configuration = self
            .resolve(&host.localize(blocks("toml")[0]))
            .replacen("node_id = 1", &format!("node_id = {}", host.node_id), 1)
            .replace("rack-a", &format!("rack-{}", host.node_id));
        let file = host.root.path().join("etc/dwell/dwell.toml");
        std::fs::write(&file, configuration).unwrap();
        self.run(&copied, &host.localize(&validate.replace(SYSTEMCTL, ""))).await;

        let mut server = Command::from(dwell_command().unwrap());
        server.args(["server", "--config"]).arg(file).envs(STEADY).stdin(Stdio::null()).kill_on_drop(true);
        server.spawn().unwrap()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_deployment_page_ends_with_a_console_login_and_a_recall() {
    let [certificates, install, validate, connect, status, users, log_in, application] = blocks("sh")[..] else {
        panic!("the test must run every `sh` block of the page");
    };
    let site = Site::new();
    let home = site.home.path();

    site.run(home, certificates).await;
    let mut nodes = Vec::new();
    for host in &site.hosts {
        nodes.push(site.start(host, install, validate).await);
    }

    let status = format!("{connect}\n{status}");
    until("the cluster is up", async || site.try_run(home, &status).await.status.success()).await;
    for host in &site.hosts {
        assert_eq!(host.ports.len(), 5);
        for (documented, port) in &host.ports {
            let is_open = async || TcpStream::connect((host.address.as_str(), *port)).await.is_ok();
            until(&format!("node {} listens for port {documented}", host.node_id), is_open).await;
        }
    }

    // The rest of the page runs in one shell. The CLI's default timeout can be too short on a busy machine.
    let timeout = format!("dwell() {{ command dwell --timeout {}s \"$@\"; }}", READY_TIMEOUT.as_secs());
    let output = site.run(home, &[timeout.as_str(), connect, users, log_in, application].join("\n")).await;
    assert!(output.contains("published shop/timeouts/") && output.trim_end().ends_with("recalled"), "{output}");

    // The session works on another node, whose certificate also covers the end of a tunnel.
    let secrets = home.join(".dwell");
    let curl = "curl --fail-with-body --cacert ca.crt";
    let cookie = r#"--header "Cookie: $(awk '/__Host-/ { print $6 "=" $7 }' cookies)""#;
    let tunnel = "--connect-to 127.0.0.1:7604:dwell-2.example:7604 https://127.0.0.1:7604";
    let queues = site.run(&secrets, &format!("{curl} {cookie} {tunnel}'/api/v1/queues?namespace=shop'")).await;
    assert!(queues.contains("timeouts"), "{queues}");

    for user in ["worker", "support"] {
        let login = format!("--namespace shop --user {user} --password-file {user}-password");
        let script = format!("{timeout}\n{connect}\ndwell {login} publish timeouts --body forged");
        let denied = site.try_run(home, &script).await;
        assert!(String::from_utf8_lossy(&denied.stderr).contains(&format!("user `{user}` lacks")), "{denied:?}");
    }

    // The nodes must stop before their directories are deleted.
    for mut node in nodes {
        node.kill().await.unwrap();
    }
}
