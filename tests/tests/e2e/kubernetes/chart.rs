//! Adapts the pod specs from `make kube-render` so that they can run on the local host.
//!
//! The only differences from a real pod are:
//!
//! - Pod N uses the loopback address `127.A.B.N` as its host name, and listens only on that address. Ports are
//!   unchanged.
//! - Each volume claim is a temporary directory, and the binary is the one that Cargo built.
//! - There is no container, and therefore no separate user, read-only root file system or resource limits.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use dwell_tests::environment::binary;
use serde_json::Value;
use tempfile::TempDir;

/// An upper bound on the number of pods in a test.
const PODS_MAX: u32 = 16;
/// The last octet of the Kubernetes Service's IP address. It does not conflict with any pod address.
const SERVICE_HOST: u8 = 250;

/// The Helm chart, rendered with one of its values files.
pub struct Chart {
    objects: Vec<Value>,
    binary: PathBuf,
    /// The directory that holds all volumes for the duration of the test.
    volumes: TempDir,
    network: [u8; 2],
}

/// The executable, arguments and environment of a process in a container.
#[derive(Debug)]
pub struct Program {
    pub path: PathBuf,
    pub arguments: Vec<String>,
    pub environment: BTreeMap<String, String>,
}

impl Chart {
    /// Loads the manifests rendered from `ci/CASE-values.yaml`.
    pub fn load(case: &str) -> Chart {
        let binary = binary().unwrap();
        // The test binary is in target/PROFILE/deps.
        let program = std::env::current_exe().unwrap();
        let path = program.ancestors().nth(3).unwrap().join("kubernetes").join(format!("{case}.json"));
        let text = std::fs::read_to_string(&path)
            .unwrap_or_else(|error| panic!("{}: {error}; run `make kube-render` first", path.display()));
        Chart {
            objects: serde_json::from_str(&text).unwrap(),
            binary,
            volumes: TempDir::with_prefix("dwell-pods-").unwrap(),
            // Choose a random loopback subnet. This avoids 127.0.0.1, which other tests use, and makes a collision with
            // a concurrent run unlikely.
            network: [rand::random_range(64..250), rand::random_range(1..250)],
        }
    }

    /// Returns the chart's only Kubernetes object of the given kind.
    pub fn object(&self, kind: &str) -> &Value {
        let mut found = self.objects.iter().filter(|object| object["kind"] == kind);
        let object = found.next().unwrap_or_else(|| panic!("the chart has no {kind}"));
        assert!(found.next().is_none(), "more than one {kind}");
        object
    }

    /// Returns the initial number of pods.
    pub fn replicas(&self) -> u32 {
        self.object("StatefulSet")["spec"]["replicas"].as_u64().unwrap() as u32
    }

    /// Returns the spec of the StatefulSet's pod template.
    pub fn pod_spec(&self) -> &Value {
        &self.object("StatefulSet")["spec"]["template"]["spec"]
    }

    /// Returns the pod's only container.
    pub fn container(&self) -> &Value {
        &self.pod_spec()["containers"][0]
    }

    /// Returns a pod's loopback address.
    pub fn host(&self, ordinal: u32) -> String {
        self.address(u8::try_from(ordinal).unwrap())
    }

    /// Returns a pod's peer address.
    pub fn peer(&self, ordinal: u32) -> String {
        format!("{}:{}", self.host(ordinal), self.port("peer"))
    }

    /// Returns the IP address of the client Service.
    pub fn service_host(&self) -> String {
        self.address(SERVICE_HOST)
    }

    fn address(&self, host: u8) -> String {
        let [a, b] = self.network;
        format!("127.{a}.{b}.{host}")
    }

    /// Returns the port number for a named container port.
    pub fn port(&self, name: &str) -> u16 {
        let ports = self.container()["ports"].as_array().unwrap();
        let port = ports.iter().find(|port| port["name"] == name).unwrap();
        port["containerPort"].as_u64().unwrap() as u16
    }

    /// Returns the directory that backs a pod's volume claim.
    pub fn volume(&self, ordinal: u32) -> PathBuf {
        self.volumes.path().join(format!("data-{}", self.pod_name(ordinal)))
    }

    /// Returns the path of a pod's log file.
    pub fn log(&self, ordinal: u32) -> PathBuf {
        self.volumes.path().join(format!("{}.log", self.pod_name(ordinal)))
    }

    pub fn pod_name(&self, ordinal: u32) -> String {
        format!("{}-{ordinal}", self.object("StatefulSet")["metadata"]["name"].as_str().unwrap())
    }

    /// Writes the configuration files and returns the pod's server command.
    pub fn server(&self, ordinal: u32) -> Program {
        self.write_config();
        self.program(self.container(), &[], Some(ordinal))
    }

    /// Returns the pod's preStop hook.
    pub fn pre_stop(&self, ordinal: u32) -> Program {
        let command = &self.container()["lifecycle"]["preStop"]["exec"]["command"];
        self.program(self.container(), command.as_array().unwrap(), Some(ordinal))
    }

    /// Returns the command for the Kubernetes Job that removes members. The Job runs before and after a scale-down.
    pub fn prune(&self) -> Program {
        self.program(&self.object("Job")["spec"]["template"]["spec"]["containers"][0], &[], None)
    }

    /// Builds a process that runs `command` with a container's environment. If `command` is empty, the container's
    /// default command is used.
    fn program(&self, container: &Value, command: &[Value], ordinal: Option<u32>) -> Program {
        let environment = self.environment(container, ordinal);
        let mut words: Vec<String> = match command {
            [] => ["command", "args"].iter().flat_map(|key| container[*key].as_array().unwrap()).cloned().collect(),
            command => command.to_vec(),
        }
        .iter()
        .map(|word| self.localize(&expand(word.as_str().unwrap(), &environment), ordinal))
        .collect();
        assert_eq!(words.remove(0), "/usr/local/bin/dwell");
        Program { path: self.binary.clone(), arguments: words, environment }
    }

    fn environment(&self, container: &Value, ordinal: Option<u32>) -> BTreeMap<String, String> {
        let mut environment = BTreeMap::new();
        for variable in container["env"].as_array().unwrap() {
            let value = match variable["value"].as_str() {
                Some(value) => self.localize(&expand(value, &environment), ordinal),
                // The zone comes from a label that the simulated pod does not have.
                None if variable["name"] == "DWELL_ZONE" => String::new(),
                None => {
                    assert_eq!(variable["valueFrom"]["fieldRef"]["fieldPath"], "metadata.name", "{variable}");
                    self.pod_name(ordinal.unwrap())
                }
            };
            environment.insert(variable["name"].as_str().unwrap().to_owned(), value);
        }
        environment
    }

    /// Replaces Kubernetes host names and paths with their local equivalents.
    fn localize(&self, text: &str, ordinal: Option<u32>) -> String {
        let set = self.object("StatefulSet");
        let (name, namespace) = (set["metadata"]["name"].as_str().unwrap(), &set["metadata"]["namespace"]);
        let suffix = format!(
            ".{}.{}.svc.cluster.local",
            set["spec"]["serviceName"].as_str().unwrap(),
            namespace.as_str().unwrap()
        );
        let [a, b] = self.network;
        let mut text = text.replace(&format!("{name}-{{ordinal}}{suffix}"), &format!("127.{a}.{b}.{{ordinal}}"));
        for other in 0..PODS_MAX {
            text = text.replace(&format!("{name}-{other}{suffix}"), &self.host(other));
        }
        if let Some(ordinal) = ordinal {
            text = text.replace("0.0.0.0", &self.host(ordinal));
            text = text.replace("/var/lib/dwell", &self.volume(ordinal).to_string_lossy());
        }
        text.replace("/etc/dwell", &self.config_directory().to_string_lossy())
    }

    fn config_directory(&self) -> PathBuf {
        self.volumes.path().join("config")
    }

    fn write_config(&self) {
        for (name, contents) in self.object("ConfigMap")["data"].as_object().unwrap() {
            let localized =
                contents.as_str().unwrap().replace("/etc/dwell", &self.config_directory().to_string_lossy());
            self.provide(name, &localized);
        }
    }

    /// Writes a file to `path` under `/etc/dwell`, simulating a mounted Secret or ConfigMap.
    pub fn provide(&self, path: &str, content: &str) {
        let path = self.config_directory().join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        // Replace the file atomically, as the kubelet does, because another pod may be reading it.
        let new = tempfile::NamedTempFile::new_in(path.parent().unwrap()).unwrap();
        std::fs::write(&new, content).unwrap();
        new.persist(path).unwrap();
    }

    /// Deletes a pod's volume.
    pub fn lose_volume(&self, ordinal: u32) {
        let volume: &Path = &self.volume(ordinal);
        std::fs::remove_dir_all(volume).unwrap();
    }
}

/// Expands `$(NAME)` references as the kubelet does.
fn expand(text: &str, environment: &BTreeMap<String, String>) -> String {
    let mut text = text.to_owned();
    for (name, value) in environment {
        text = text.replace(&format!("$({name})"), value);
    }
    assert!(!text.contains("$("), "{text} refers to an undefined variable");
    text
}
