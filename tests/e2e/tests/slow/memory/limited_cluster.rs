//! A cluster whose nodes have a memory limit.

use std::fs;
use std::path::{Path, PathBuf};

use dwell_local_cluster::{LocalCluster, LocalClusterError, LocalClusterOptions};
use dwell_test_support::environment::{READY_TIMEOUT, STEADY, binary};
use tempfile::TempDir;

/// A three-node cluster with each node in its own memory cgroup. If cgroups cannot be created, the limit is passed to
/// the nodes as a setting, and only [`LimitedCluster::assert_within_limit`] checks it.
pub struct LimitedCluster {
    /// The cluster. It must be dropped before the cgroups, because a cgroup cannot be removed while it contains
    /// processes.
    pub cluster: LocalCluster,
    limit_bytes: u64,
    _cgroups: Vec<Cgroup>,
    _directory: TempDir,
}

impl LimitedCluster {
    pub async fn start(limit_bytes: u64) -> Result<LimitedCluster, LocalClusterError> {
        let directory = TempDir::with_prefix("dwell-test-").unwrap();
        let name = directory.path().file_name().unwrap().to_str().unwrap();
        let cgroups: Option<Vec<_>> = (1..=3).map(|id| Cgroup::create(&format!("{name}-{id}"), limit_bytes)).collect();
        let mut options = LocalClusterOptions::new(binary().unwrap(), 3, directory.path());
        options.amqp = true;
        options.ready_timeout = READY_TIMEOUT;
        options.environment.extend(STEADY.map(|(name, value)| (name.into(), value.into())));
        if let Some(cgroups) = &cgroups {
            options.binary = Path::new(env!("CARGO_MANIFEST_DIR")).join("in-cgroup.sh");
            options = options.with_environment("TEST_BINARY", binary().unwrap());
            let variables = cgroups.iter().map(|cgroup| vec![("TEST_CGROUP".into(), cgroup.0.clone().into())]);
            options.node_environment = (1..).zip(variables).collect();
        } else {
            eprintln!("cannot create cgroups: using `memory_limit_bytes` instead");
            options = options.with_environment("DWELL_MEMORY_LIMIT_BYTES", limit_bytes.to_string());
        }
        let cluster = LocalCluster::start(options).await?;
        Ok(LimitedCluster { cluster, limit_bytes, _cgroups: cgroups.unwrap_or_default(), _directory: directory })
    }

    /// Asserts that all nodes are running and that none has exceeded the memory limit. Returns each node's peak memory
    /// usage in MiB.
    pub fn assert_within_limit(&self) -> Vec<u64> {
        let peaks = self.cluster.nodes().iter().map(|node| {
            node.check_alive().unwrap();
            let peak = node.memory_peak_bytes().unwrap();
            assert!(peak < self.limit_bytes, "node {} used {} MiB", node.id(), peak >> 20);
            peak >> 20
        });
        peaks.collect()
    }
}

/// A memory cgroup nested under this process's own cgroup.
struct Cgroup(PathBuf);

impl Cgroup {
    fn create(name: &str, limit_bytes: u64) -> Option<Cgroup> {
        let memberships = fs::read_to_string("/proc/self/cgroup").ok()?;
        let versions = [(":memory:", "/memory", "memory.limit_in_bytes"), ("0::", "", "memory.max")];
        versions.into_iter().find_map(|(marker, mount, file)| {
            let (_, own) = memberships.lines().find_map(|line| line.split_once(marker))?;
            let cgroup = Cgroup(format!("/sys/fs/cgroup{mount}{own}/{name}").into());
            fs::create_dir(&cgroup.0).ok()?;
            let file = cgroup.0.join(file);
            (file.exists() && fs::write(file, limit_bytes.to_string()).is_ok()).then_some(cgroup)
        })
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}
